"""A node's links: one watch for each, the answers to its peers' watches, and both ends of an invitation."""

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Protocol

from appliance.cluster import router_tokens
from appliance.cluster.access.keys import keys_of_former_hosts
from appliance.cluster.apply import apply
from appliance.cluster.links.card import card_of
from appliance.cluster.links.commands import UseInvitation
from appliance.cluster.links.values import Card, Link, LinkKind
from appliance.cluster.records import Order
from appliance.cluster.refusal import Refusal
from appliance.cluster.state import ClusterState
from appliance.features.link import client, token
from appliance.features.link.client import Changes, Watcher
from appliance.features.link.joint import Joints
from appliance.features.link.messages import Accept, AskJoint, Declined, LinkError
from appliance.features.link.rules.admission import AcceptRequest
from appliance.features.link.server import LinkServer
from appliance.features.link.wire import DeclinedError, Identity
from appliance.features.router.messages import PROTOCOL as ROUTER_PROTOCOL
from appliance.frozen import replace
from appliance.ha.admission.spec import RequestContext
from appliance.ha.model.checks import Check
from appliance.ha.model.linked.link_messages import JOINT, Answer, Watch
from appliance.ha.model.requests import Request
from appliance.ha.model.waiting import ProgressClock
from appliance.node.features.service import Job, LinkConnection, Node, Runtime, Service
from appliance.node.leader.coordinator import BARRIER_LIMIT_S, PROPOSE_LIMIT_S
from appliance.node.runtime.clock import boottime_s, wall_s, wall_time
from appliance.node.runtime.cluster_access import Applied, Refused
from appliance.status.audit import AuditRecord
from appliance.status.snapshot import NodeSnapshot

_WATCH_LIMIT_S = 1200.0
"""twice the life of a connection"""
_LOG_EVERY_S = 60.0


class Part(Protocol):
    """What the kind of a link adds. Called on the links' threads."""

    def question(self, link: Link, watch: Watch) -> Watch: ...

    def heard(self, link: Link, watch: Watch, sent_s: float, answer: Answer) -> None: ...

    def confirming(self, link: Link, watch: Watch) -> Callable[[ClusterState, Answer], Answer]:
        """Called on the Raft leader before its barrier. The result completes the answer after it."""
        ...

    def handle(self, link: Link, message: object) -> object: ...


class LinkService(Service):
    def __init__(self, node: Node, runtime: Runtime) -> None:
        super().__init__(node, runtime)
        config, self._cluster, self._events = node.config, node.cluster, node.events
        self._own = Identity(config.tls.cert, config.tls.key) if config.tls is not None else None
        self.server = LinkServer(self._own, self._find, self._handle, self._log, self._is_revoked)
        self.server.guests[ROUTER_PROTOCOL] = lambda plain: runtime.service("router").accept(plain)
        self.watchers: Mapping[str, Watcher] = {}
        """replaced, never changed"""
        self._changes, self._joints = Changes(), Joints(node, runtime)
        self._news: object = None
        self._cards: tuple[ClusterState | None, dict[str, Card]] = (None, {})
        self._progress = ProgressClock()
        self._up: set[str] = set()
        self._logged_s = -_LOG_EVERY_S

    def plan(self, snapshot: NodeSnapshot) -> Iterator[Job]:
        state, self._progress = snapshot.state, snapshot.progress
        links = {link.id: link for link in state.links.values() if link.card is not None}
        if not (links or self.watchers) or self._own is None:
            return
        self.watchers = {
            name: self.watchers.get(name) or self._watcher(link, self._own) for name, link in links.items()
        }
        for name, link in links.items():
            assert link.card is not None
            self.watchers[name].note(link.card)
            seen = self.watchers[name].seen()
            if seen.up != (name in self._up):
                self._up ^= {name}
                event = "link.up" if seen.up else "link.down"
                self._events.emit(event, "info" if seen.up else "warning", peer=link.peer, problem=seen.problem)
            yield Job(f"watch {name}", self.watchers[name].run, _WATCH_LIMIT_S, autonomous=True)
        self.node.site_lease.watches = {name: watcher.seen for name, watcher in self.watchers.items()}
        self.announce(state, self._news)

    def announce(self, state: ClusterState, news: object) -> None:
        """Answer the open watches if a card or `news` has changed. For the control loop."""
        self._news = news
        cards = [self._card(state, 0, name) for name in self.watchers if name in state.links]
        self._changes.note((cards, news, state.joint))

    def answer(self, _peer: str, question: LinkConnection) -> None:
        self.server.receive(question.connection)

    def _part(self, link: Link) -> Part:
        part: Part = self.runtime.service("citus" if link.kind is LinkKind.CITUS else "sites")
        return part

    def _find(self, link: str) -> Link | None:
        return self._cluster.view().state.links.get(link)

    def _is_revoked(self, link: Link, key: str) -> bool:
        watcher = self.watchers.get(link.id)
        return watcher is not None and watcher.is_revoked(key)

    def _card(self, state: ClusterState, index: int, link: str) -> Card:
        made_of, cards = self._cards
        if made_of is not state:
            self._cards = (_, cards) = state, {}
        if link not in cards:
            cards[link] = card_of(state, 0, link)
        return replace(cards[link], index=index)

    def _watcher(self, link: Link, own: Identity) -> Watcher:
        def question() -> Watch:
            view = self._cluster.view()
            return self._part(link).question(link, Watch(self._card(view.state, view.index, link.id)))

        def on_answer(watch: Watch, sent_s: float, answer: Answer) -> None:
            self._part(link).heard(link, watch, sent_s, answer)
            if answer.joint is not None:
                self._joints.join(link, answer.joint)
            if link.kind is LinkKind.SITE and router_tokens.missing(self._cluster.view().state, answer.router_tokens):
                self.runtime.run_once(Job("router tokens", partial(self._merge, link, answer), _WATCH_LIMIT_S))

        assert link.card is not None
        return Watcher(link.id, link.card, own, question, on_answer)

    def _merge(self, link: Link, answer: Answer, _: object) -> None:
        state = self._cluster.view().state
        for each in router_tokens.missing(state, answer.router_tokens):
            if self._cluster.view().is_leader:
                terms = answer.router_token_terms.get(each.id)
                command = router_tokens.command_for(each, terms, Order(link.peer, "", wall_time()))
                self._cluster.propose(command, PROPOSE_LIMIT_S)

    def _log(self, problem: str) -> None:
        self.node.audit(AuditRecord("link peer or router", problem[:200], "denied", identified=False))
        if boottime_s() - self._logged_s > _LOG_EVERY_S:
            self._logged_s = boottime_s()
            self._events.emit("link.refused", "warning", reason=problem)

    def _handle(self, link: Link, message: object) -> object:
        match message:
            case Accept():
                return self._use(link, message)
            case Watch():
                return self._answer(link, message)
            case AskJoint(request):
                return self._joints.check(link, request)
            case _:
                return self._part(link).handle(link, message)

    def _answer(self, link: Link, watch: Watch) -> Answer:
        watcher = self.watchers.get(link.id)
        if watcher is not None and watcher.note(client.checked(watch.card, link.peer)):
            self.node.wake()
        version = self._changes.wait(watch.known if self._cluster.view().is_leader else "")
        complete = self._part(link).confirming(link, watch) if self._cluster.view().is_leader else None
        current = complete is not None and self._cluster.confirms_leadership(BARRIER_LIMIT_S)
        view = self._cluster.view()
        answer = Answer(self._card(view.state, view.index, link.id), version, current, view.leader or "")
        answer = complete(view.state, answer) if complete is not None and current else answer
        if link.kind is LinkKind.SITE:
            answer = replace(
                answer,
                router_tokens=view.state.router_tokens,
                router_token_terms=view.state.router_token_terms,
            )
        standing = view.state.joint.standing if view.state.joint and link.id in view.state.joint.links else None
        working = bool(self._progress.progressing(boottime_s()) - {link.id})
        return replace(
            answer,
            capabilities=(*answer.capabilities, JOINT),
            joint=standing,
            working=working,
            revoked_keys=keys_of_former_hosts(view.state),
        )

    def _use(self, link: Link, accept: Accept) -> Answer | Declined:
        """Check the secret here first, so that a stranger adds nothing to the log."""
        client.checked(accept.card, "")
        order = Order(accept.card.cluster[:64], "", wall_time())
        command, view = (
            UseInvitation(link.id, token.digest(accept.secret), accept.card, wall_s(), order),
            self._cluster.view(),
        )
        tried = apply(view.state, command)
        if tried.refused is not None:
            return Declined(tried.refused, final=True)
        if accept.dry_run:
            return Answer(card_of(tried.state, view.index, link.id))
        outcome = self._cluster.propose(command, PROPOSE_LIMIT_S)
        if not isinstance(outcome, Applied):
            return Declined(outcome.reason, final=isinstance(outcome, Refused) and outcome.index is not None)
        view = self._cluster.view()
        if (used := view.state.links.get(link.id)) is None or used.card is None:
            raise LinkError("the link is not recorded on this member yet")
        return Answer(self._card(view.state, view.index, link.id))

    def examine(self, request: Request, context: RequestContext) -> tuple[Request, tuple[Check, ...]]:
        """Present the token to the inviter. The link is recorded afterwards, so a refusal leaves nothing here."""
        if not isinstance(request, AcceptRequest):
            return self._joints.examine(request, context, self.watchers)
        assert context.linked.authorities is not None
        own = card_of(replace(context.state, authorities=context.linked.authorities), self._cluster.view().index, "")
        versions = {seen.report.server_version // 10000 for seen in context.reports.values()} - {0}
        major = min(versions, default=self.node.local.binaries.major)
        if major and request.major not in {0, major}:
            detail = f"{request.card.cluster} runs PostgreSQL {request.major}, but this cluster has {major}"
            return request, (Check("link.version", "", False, detail),)
        try:
            ticket = token.Ticket(request.link, request.link_kind, request.secret, request.card)
            card = client.accept(ticket, own, dry_run=context.dry_run)
        except LinkError as error:
            code, detail = Refusal.parse(str(error)) if isinstance(error, DeclinedError) else ("link.down", str(error))
            return request, (Check(code, "", False, detail),)
        return replace(request, card=card), (Check("link.token", "", True, f"{card.cluster} accepts the token"),)
