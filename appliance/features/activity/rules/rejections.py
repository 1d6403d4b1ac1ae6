"""Name the databases in which many requests keep ending with an error that applications may handle.

A job that inserts known rows again looks the same as a trigger that rejects every order, so this is only advice.
"""

from collections import Counter, deque
from collections.abc import Mapping, Sequence

from appliance.cluster.activity.policy import ActivityPolicy
from appliance.features.activity.rules import words
from appliance.features.activity.rules.error_kinds import REJECTIONS
from appliance.features.activity.rules.exempting import database_hint
from appliance.features.activity.rules.sample import Failure
from appliance.ha.model.observation import Alert

CODE = "transactions.rejected"
_WINDOW_S = 29.0
_LEAST_REJECTIONS = 10
_LEAST_SHARE = 0.3
"""Of all transactions: a pool's ping and a SET may precede each request, and nothing tells them from work."""


class Rejections:
    def __init__(self) -> None:
        self._runs: dict[str, deque[tuple[float, Counter[str]]]] = {}
        """by database, the length and the errors of the latest intervals, in each of which it has had enough"""

    def observe(self, failures: Mapping[str, Sequence[Failure]], served: Mapping[str, float], seconds: float) -> None:
        """`served` includes the transactions that have ended with a handled error, as far as they are published."""
        runs = {}
        for database, found in failures.items():
            names = Counter[str]()
            for each in found:
                if each.kind in REJECTIONS:
                    names[each.kind.name] += round(each.times)
            if database and names and names.total() >= _LEAST_SHARE * served[database]:
                run = runs[database] = self._runs.get(database, deque())
                run.append((seconds, names))
                while sum(length_s for length_s, _ in run) - run[0][0] >= _WINDOW_S:
                    run.popleft()
        self._runs = runs

    def notices(self, member: str, policy: ActivityPolicy) -> list[Alert]:
        if policy.failed_transactions_share is None:
            return []
        found = []
        for database, run in sorted(self._runs.items()):
            names = sum((each for _, each in run), Counter[str]())
            has_lasted = sum(length_s for length_s, _ in run) >= _WINDOW_S
            if has_lasted and names.total() >= _LEAST_REJECTIONS and database not in policy.exempt_databases:
                message = f"many requests in database {database} end with {names.most_common(1)[0][0]}"
                hint = (
                    f"unless the application expects this error, see `appliance logs --postgres --member {member}"
                    f" --level error`; {database_hint(policy, database)}"
                )
                found.append(Alert(CODE, message, hint))
        return words.worst(found)
