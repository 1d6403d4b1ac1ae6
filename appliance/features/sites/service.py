"""A node's part in a site link: its questions and confirmations, the passwords, and the probe."""

from base64 import b64encode
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial

from appliance.cluster.links.values import Link, LinkKind
from appliance.cluster.sites.roles import follows, link_of, peer_source, yields
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole
from appliance.features.link.client import Watcher
from appliance.features.link.messages import (
    AskBundlePiece,
    AskPasswords,
    AskSwitchover,
    BundlePiece,
    LinkError,
    Passwords,
)
from appliance.features.link.service import LinkService
from appliance.features.link.wire import OPEN_LIMIT_S
from appliance.features.sites import facts
from appliance.features.sites.rules.admission import SiteSwitchover
from appliance.frozen import replace
from appliance.ha.leader.operator_request import OperatorAnswer, OperatorRequest
from appliance.ha.leader.sites.progress import progress_of
from appliance.ha.leader.sites.takeover import takes_over, unable
from appliance.ha.model.linked.link_messages import Answer, Watch
from appliance.ha.model.linked.links import DOWN_S
from appliance.ha.model.observation import Alert
from appliance.node.features.service import IsCurrent, Job, Node, Runtime, Service
from appliance.node.features.transfer import read_piece
from appliance.node.runtime.clock import boottime_s
from appliance.node.source import hosts
from appliance.node.source.login import linked_login
from appliance.postgres.config.credentials import Credentials
from appliance.postgres.jobs.upgrade_directory import WorkDirectory
from appliance.postgres.util.errors import PostgresError
from appliance.status.current import CurrentStatus
from appliance.status.kept import kept_here
from appliance.status.snapshot import NodeSnapshot

_PIECE_BYTES = 180 << 10
"""In base64, it fits into a message."""
_RELAY_LIMIT_S = 8.0
_PROBE_EVERY_S = 3.0
_PROBE_LIMIT_S = 120.0
_PASSWORDS_AGAIN_S = 2.0
_PASSWORDS_LIMIT_S = 120.0


class SiteService(Service):
    def __init__(self, node: Node, runtime: Runtime) -> None:
        super().__init__(node, runtime)
        self._links: LinkService = runtime.service("link")
        self._cluster, self._local, self._reports = node.cluster, node.local, node.leader_reports
        self._lease, self._passwords = node.site_lease, PasswordFetch(node.wake)
        self._versions: dict[LinkKind, str] = {}

    def alerts(self) -> tuple[Alert, ...]:
        problem, hint = self._passwords.problem, "see `appliance link status`; this member keeps trying"
        return (Alert("link.passwords", f"cannot fetch the passwords: {problem}", hint),) if problem else ()

    def plan(self, snapshot: NodeSnapshot) -> Iterator[Job]:
        state = snapshot.state
        own = progress_of(state, self._reports()) if state.site is not None and snapshot.raft.role == "leader" else None
        news = own and (own.confirms, own.objection, own.passwords_at, state.config.version, facts.copied(state))
        self._links.announce(state, news)
        watcher, peer = self._watcher(state), snapshot.observation.linked.site.peer
        is_down = watcher is not None and watcher.seen().silent_s > DOWN_S
        if (
            is_down
            and snapshot.observation.me.role is not NodeRole.WITNESS
            and (source := peer_source(state)) is not None
        ):
            yield Job("probe", partial(self._probe, source.addresses, state.system_identifier), _PROBE_LIMIT_S)
        if watcher is None or not follows(state) or snapshot.observation.me.role is NodeRole.WITNESS:
            self._passwords.discard()
            return
        if (found := self._passwords.take(watcher)) is not None:
            with suppress(OSError):  # they still differ then, and are fetched again
                self._local.passwords.keep(found)
        yield from self._passwords.plan(watcher, self._local.passwords.credentials, peer.passwords_at if peer else None)

    def _probe(self, addresses: Sequence[str], system_identifier: str, _: IsCurrent) -> float:
        """While the link is down, ask the other site's PostgreSQL servers whether one of them is a primary (R25)."""
        login, primary = linked_login(self.node.config, self._local.binaries.major), ""
        with suppress(PostgresError, OSError):
            if addresses and (server := hosts.choose(login, addresses, system_identifier)).writable:
                primary = server.address
        self._lease.probed = primary, boottime_s()
        return _PROBE_EVERY_S

    def _watcher(self, state: ClusterState) -> Watcher | None:
        link = link_of(state, LinkKind.SITE)
        return self._links.watchers.get(link.id) if link is not None else None

    def question(self, link: Link, watch: Watch) -> Watch:
        """A site without a quorum asks for no confirmation, so that the other one can take over."""
        snapshot, view = self.runtime.snapshot, self._cluster.view()
        if snapshot is None or view.state.site is None:
            return watch
        status = CurrentStatus.at(snapshot, boottime_s())
        watch = replace(watch, current=status.in_contact(snapshot.policy.ttl_s))
        if link.kind is not LinkKind.ARBITER:
            return facts.in_watch(view.state, watch)
        if not follows(view.state):
            return replace(watch, position=progress_of(snapshot.state, status.heard()).furthest)
        return replace(
            watch,
            takes_over=view.is_leader and takes_over(view.state, self._reports(), self._lease.of_site(view.state)),
        )

    def heard(self, link: Link, watch: Watch, sent_s: float, answer: Answer) -> None:
        state = self._cluster.view().state
        if link.id not in state.links:
            return
        self._lease.memory.heard(link.kind, watch, sent_s, answer)
        news, self._versions[link.kind] = answer.version != self._versions.get(link.kind), answer.version
        if news or watch.takes_over:
            self.node.wake()

    def confirming(self, link: Link, watch: Watch) -> Callable[[ClusterState, Answer], Answer]:
        """Record a confirmation before it is decided. A planner that sees a later term then sees the record too."""
        number = _confirmable(self._cluster.view().state) if watch.current and link.kind is LinkKind.SITE else 0
        if number:
            self._lease.memory.confirms_peer(boottime_s())

        def complete(state: ClusterState, answer: Answer) -> Answer:
            confirmed = number if number == _confirmable(state) else 0
            reports = self._reports()
            why = unable(state, reports, self._lease.of_site(state)) if follows(state) else ""
            progress = replace(progress_of(state, reports), no_takeover=why and f"is not ready: {why}")
            progress = replace(progress, slots=facts.slots_of(state, reports, answer.card.index))
            if (snapshot := self.runtime.snapshot) is not None:
                status = CurrentStatus.at(replace(snapshot, state=state), boottime_s())
                progress = replace(progress, kept=kept_here(status))
            return facts.in_answer(state, watch, replace(answer, confirmed=confirmed, progress=progress))

        return complete

    def handle(self, link: Link, message: object) -> object:
        match message, link.kind:
            case AskPasswords(), LinkKind.SITE if self._local.passwords.credentials is not None:
                return Passwords(self._local.passwords.credentials.to_json())
            case AskBundlePiece(offset), LinkKind.SITE:
                piece = read_piece(WorkDirectory(self.node.config.postgresql.data_dir).bundle, offset)
                return BundlePiece(b64encode(piece[:_PIECE_BYTES]).decode())
            case AskSwitchover() as asked, LinkKind.SITE if not follows(self._cluster.view().state):
                requester = f"{asked.requester[:100]} at {link.peer}"
                wish = SiteSwitchover(asked.to[:64], asked.allow_unfit, asked.allow_slot_loss)
                return self.node.submit(
                    OperatorRequest(asked.id[:128], requester, wish, asked.reason[:1000], asked.dry_run)
                )
            case _:
                raise LinkError(f"this member does not answer {type(message).__name__} from {link.kind} {link.peer}")

    def relay(self, request: OperatorRequest) -> OperatorAnswer | None:
        """Forward a site switchover to the primary site."""
        state, wish = self._cluster.view().state, request.wish
        watcher = self._watcher(state)
        if not isinstance(wish, SiteSwitchover) or not follows(state) or watcher is None or not watcher.seen().up:
            return None
        asked = AskSwitchover(
            request.id,
            wish.to,
            request.requester,
            request.reason,
            request.dry_run,
            wish.allow_unfit,
            wish.allow_slot_loss,
        )
        try:
            with watcher.connect(watcher.member) as connection:
                return connection.ask(asked, OperatorAnswer, _RELAY_LIMIT_S)
        except LinkError as error:
            return OperatorAnswer("unknown", request.id, "outcome.unknown", f"{watcher.card.cluster}: {error}")


def _confirmable(state: ClusterState) -> int:
    return state.site.term.number if state.site is not None and follows(state) and not yields(state) else 0


class PasswordFetch:
    """A member of the standby site fetches the role passwords from the other site's primary."""

    def __init__(self, wake: Callable[[], None]) -> None:
        self._wake = wake
        self._arrived = deque[tuple[str, Credentials]](maxlen=1)
        self._fetched_over = ""
        """Passwords that were never rotated have no time to compare, so each link is asked once."""
        self.problem = ""

    def take(self, watcher: Watcher) -> Credentials | None:
        """Return the passwords to keep, when they have arrived. They replace the own ones even if they are older."""
        if not self._arrived:
            return None
        self._fetched_over, credentials = self._arrived.pop()
        return credentials if self._fetched_over == watcher.link else None

    def discard(self) -> None:
        self._arrived.clear()
        self.problem = ""

    def plan(self, watcher: Watcher, own: Credentials | None, theirs_at: str | None) -> Iterator[Job]:
        if own is not None and own.rotated_at == theirs_at and self._fetched_over == watcher.link:
            self.problem = ""
        elif theirs_at is not None and watcher.card.primary:
            yield Job("passwords", partial(self._fetch, watcher), _PASSWORDS_LIMIT_S, watcher.link)

    def _fetch(self, watcher: Watcher, _: IsCurrent) -> float:
        try:
            with watcher.connect(watcher.card.primary) as connection:
                answer = connection.ask(AskPasswords(), Passwords, OPEN_LIMIT_S)
            self._arrived.append((watcher.link, Credentials.from_json(answer.credentials)))
            self.problem = ""
            self._wake()
        except (LinkError, ValueError) as error:
            self.problem = str(error)
        return _PASSWORDS_AGAIN_S
