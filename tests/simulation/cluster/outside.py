"""What operators and their tools do to a cluster: foreign replication clients, snapshots, bad settings, pg_ctl."""

from dataclasses import dataclass

from appliance.cluster import progress
from appliance.cluster.names import slot_name, standby_name
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.postgres.config.credentials import REPLICATION_ROLE
from tests.simulation.cluster.server import Link, Server

CONFIRM_S = 0.02
RECONNECT_S = 5.0
"""wal_retrieve_retry_interval"""
SNAPSHOT_AGE_S = 8.0


@dataclass(eq=False)
class ForeignClient:
    """A standby or subscriber that is no member. It follows every primary and confirms whatever that has flushed."""

    world: object
    application_name: str
    user: str = REPLICATION_ROLE
    slot: str = ""
    stopped: bool = False
    link: Link | None = None

    def run(self):
        link = self.link
        if link is not None and not link.open_at_source:
            self.link = None
            self.world.schedule.after(RECONNECT_S, self.run)
        elif self.stopped:
            if link is not None:
                link.source.end_senders(pid=link.pid)
        else:
            if link is None:
                self._connect(self.world.primary())
            elif link.source.answers:
                link.source._hear(link, link.source.wal.flushed)
            self.world.schedule.after(CONFIRM_S, self.run)

    def _connect(self, source):
        if source is None or not source.answers or any(self.slot == link.slot != "" for link in source.links):
            return
        source.forked += 1
        # With `sending` set, the source schedules no deliveries: this client keeps no WAL.
        self.link = Link(source, None, source.conf, 0, pid=source.forked, streaming=True, sending=True)
        self.link.application_name, self.link.user, self.link.slot = self.application_name, self.user, self.slot
        source.links.append(self.link)
        self.world.count("foreign connections")


class Outside:
    """Directed tests call the public methods; `kinds` are random faults that end after a while."""

    def __init__(self, world, random):
        self.world, self._random = world, random
        self._clients = []
        self._healed = False
        self.kinds = {
            "foreign sender": self._foreign_sender,
            "revert": self._revert_later,
            "slow replay": lambda host, long_s: self._set(host, "replay_record_s", 0.1, long_s),
            "no sql": lambda host, long_s: self._set(host, "standby_refuses_sql", True, 2 * long_s),
            "blocked replay": self._block_replay,
            "bad line": self._add_bad_line,
            "pg_ctl restart": lambda host, _: self.pg_ctl_restart(host),
            "pg_ctl promote": lambda host, _: self.pg_ctl_promote(host),
        }

    def heal(self):
        self._healed = True
        for client in self._clients:
            client.stopped = True
        for host in self.world.hosts.values():
            host.standby_refuses_sql, host.replay_record_s = False, 0.0
            if host.server is not None:
                host.server.bad_line = ""
                self._unblock(host.server)

    def connect(self, application_name, **identity):
        client = ForeignClient(self.world, application_name, **identity)
        self._clients.append(client)
        client.run()
        return client

    def restore(self, host, snapshot):
        """Cut the power and put a snapshot of the data directory back. The caller starts the host again."""
        self.world.power_off(host, restart=False)
        vars(host.directory).update(vars(snapshot))
        host.was_reverted = True
        self.world.count("reverted")

    def pg_ctl_start(self, host):
        """Start PostgreSQL without the guard, with the files as they are."""
        directory = host.directory
        if host.off or host.server is not None or directory.kind is not DirectoryKind.CLUSTER or directory.torn:
            return None
        if host.job is not None and host.job.running:
            return None
        server = Server(self.world, host, directory, directory.standby_signal, by_hand=not directory.standby_signal)
        host.server, server.pid = server, self.world.next_number()
        server.begin()
        self.world.count("started by hand")
        return server

    def pg_ctl_restart(self, host):
        if host.server is not None:
            host.server.end()
        return self.pg_ctl_start(host)

    def pg_ctl_promote(self, host):
        server = host.server
        if server is not None and server.standby and server.answers and server.receiver is not None:
            server.by_hand = True
            server.signal_promotion()

    def _set(self, target, name, value, long_s):
        self.world.schedule.after(long_s, setattr, target, name, type(value)())
        setattr(target, name, value)

    def _foreign_sender(self, host, long_s):
        """Use only names that PostgreSQL does not count: a listed name counts until its walsender is terminated."""
        name = self._random.choice((host.name, standby_name(host.name, "replaced"), "subscription"))
        user = self._random.choice((REPLICATION_ROLE, "application"))
        client = self.connect(name, user=user, slot=self._random.choice(("", slot_name(host.name))))
        self.world.schedule.after(2 * long_s, setattr, client, "stopped", True)

    def _block_replay(self, host, long_s):
        server = host.server
        if server is not None and server.standby and not server.promoting:
            server.replay_blocked = self._random.choice(("paused", "stuck"))
            self.world.schedule.after(2 * long_s, self._unblock, server)

    def _unblock(self, server):
        if server.alive and server.replay_blocked:
            server.unblock_replay()

    def _add_bad_line(self, host, long_s):
        if host.server is not None and host.server.standby:
            self._set(host.server, "bad_line", self._random.choice(("repairable", "permanent")), 2 * long_s)

    def _revert_later(self, host, long_s):
        self.world.schedule.after(SNAPSHOT_AGE_S + long_s, self._revert, host, host.directory.snapshot())

    def _revert(self, host, snapshot):
        """Revert only within what R13b promises: to before the logged position, and while the others lack nothing."""
        world, leader = self.world, self.world.leader()
        if self._healed or leader is None or any(other.was_reverted for other in world.hosts.values()):
            return
        state = leader.view().state
        if progress.reached_lsn(state, host.name, snapshot.incarnation) <= snapshot.wal.end_lsn:
            return
        if state.synchronous and state.settled and world.problem() == "":
            world.tell("fault", f"{host.name} is reverted to {len(snapshot.wal.records)} records")
            self.restore(host, snapshot)
            world.faults.restart_later(host)
