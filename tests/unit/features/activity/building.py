"""Samples for the tests of the activity feature."""

from appliance.features.activity.rules.sample import CLIENT, Lock, Sample, Session

NOW = 1_800_000_000


def session(pid, **fields):
    active = Session(pid, CLIENT, "shop", "app", "web", "", "active", "", "", "7", NOW - 1, 1, 0, False, False)
    return active._replace(**fields)


def row_queue(waiters, waited_s=0.0, root=1):
    """Return a sample in which sessions wait for the transaction of an idle one."""
    waiting = range(100, 100 + waiters)
    sessions = (
        session(root, state="idle in transaction", began=NOW - 60),
        *(session(pid, wait_type="Lock", wait_event="transactionid") for pid in waiting),
    )
    locks = (
        Lock(root, "x", "transactionid", "ExclusiveLock", True, 0.0, 0),
        *(Lock(pid, "x", "transactionid", "ShareLock", False, waited_s, 0) for pid in waiting),
    )
    return Sample(NOW, sessions, locks)
