"""Ask a peer: accept its invitation, and keep a watch open to its Raft leader."""

import threading
import time
from collections.abc import Callable

from appliance.cluster.links.card import new_card_refused
from appliance.cluster.links.values import Card
from appliance.features.link.messages import Accept, LinkError
from appliance.features.link.server import is_old
from appliance.features.link.token import Ticket
from appliance.features.link.wire import OPEN_LIMIT_S, Connection, DeclinedError, Identity
from appliance.frozen import replace
from appliance.ha.model.linked.link_messages import Answer, Watch
from appliance.ha.model.linked.links import LinkSeen
from appliance.node.runtime.clock import boottime_s

WATCH_S = 1.0
_RETRY_S = 0.25
_LEAST_GAP_S = 0.02
_ACCEPT_LIMIT_S = 5.0


def accept(ticket: Ticket, own: Card, *, dry_run: bool = False) -> Card:
    """Present the token to each member in turn, and return the inviter's card. Repeatable. Raises LinkError."""
    problems = []
    for member, place in ticket.card.members.items():
        try:
            with Connection.open(ticket.link, ticket.card, member, None) as connection:
                answer = connection.ask(Accept(ticket.secret, own, dry_run), Answer, _ACCEPT_LIMIT_S)
            return checked(answer.card, ticket.card.cluster)
        except DeclinedError:
            raise
        except LinkError as error:
            problems.append(f"{member} at {place.raft}: {error}")
    raise LinkError(f"no member of {ticket.card.cluster} has accepted the token: {'; '.join(problems)}")


def checked(card: Card, peer: str) -> Card:
    if (refused := new_card_refused(card, peer)) is not None:
        raise LinkError(refused)
    return card


class Watcher:
    """The watch on one peer. The callbacks run in its job."""

    def __init__(
        self,
        link: str,
        card: Card,
        own: Identity,
        question: Callable[[], Watch],
        on_answer: Callable[[Watch, float, Answer], None],
    ) -> None:
        """`on_answer` gets each current answer, with its question and the time before that was sent."""
        self.link, self._own, self._question, self._on_answer = link, own, question, on_answer
        self._lock, self._redirected = threading.Lock(), False
        self.card = card
        self.member = min(card.members)
        """the one that is asked, normally the Raft leader"""
        self._answered, self._heard_s, self._problem = False, boottime_s(), "no answer yet"
        self._last = Answer(card)

    def note(self, card: Card) -> bool:
        """Keep the higher card. Return whether it says something new."""
        with self._lock:
            known, self.card = self.card, max(self.card, card, key=lambda each: each.order)
            return not known.says_the_same(self.card)

    def seen(self) -> LinkSeen:
        last, silent_s = self._last, boottime_s() - self._heard_s
        return LinkSeen(
            self.card, self._answered, silent_s, self._problem, last.groups, last.capabilities, last.joint, last.working
        )

    def connect(self, member: str) -> Connection:
        card = self.card
        if member not in card.members:
            raise LinkError(f"{member} is not a member of {card.cluster}")
        connection = Connection.open(self.link, card, member, self._own)
        if self.is_revoked(connection.key):
            connection.close()
            raise LinkError(f"presented a key that {card.cluster} has revoked")
        return connection

    def is_revoked(self, key: str) -> bool:
        """Go by the last answer of the peer's Raft leader. Before the first one, no key is revoked."""
        return key in self._last.revoked_keys

    def run(self, is_current: Callable[[], bool]) -> float:
        """Keep one connection for as long as it serves. Return the seconds until the next."""
        try:
            with self.connect(self.member) as connection:
                leader = self._watch(connection, is_current)
            self._problem = "" if leader == self.member else f"{self.member} has no quorum or is not the Raft leader"
        except LinkError as error:
            leader, self._problem = "", f"{self.member}: {error}"
        names = sorted(self.card.members)
        following = next((name for name in names if name > self.member), names[0])
        pause_s = _RETRY_S if self._redirected or leader not in names else 0.0
        self.member, self._redirected = leader if leader in names else following, leader in names
        return pause_s

    def _watch(self, connection: Connection, is_current: Callable[[], bool]) -> str:
        """Ask until another member is to be asked, and return that."""
        version = ""
        while is_current() and not is_old(connection):
            question = self._question()
            question, sent_s = replace(question, known="" if question.takes_over else version), boottime_s()
            answer = connection.ask(question, Answer, WATCH_S + OPEN_LIMIT_S)
            self.note(checked(answer.card, self.card.cluster))
            if not answer.current:
                return "" if answer.leader == self.member else answer.leader
            self._last = answer
            version, self._answered, self._heard_s, self._problem = answer.version, True, boottime_s(), ""
            self._on_answer(question, sent_s, answer)
            time.sleep(max(0.0, sent_s + (_RETRY_S if question.takes_over else _LEAST_GAP_S) - boottime_s()))
        return self.member


class Changes:
    """Lets watches wait for news."""

    def __init__(self) -> None:
        self._condition = threading.Condition()
        self._count = 0
        self._key: object = None

    def note(self, key: object) -> None:
        with self._condition:
            if key != self._key:
                self._key, self._count = key, self._count + 1
                self._condition.notify_all()

    def wait(self, known: str) -> str:
        """Wait for a version other than `known`, but not longer than WATCH_S. Return the current one."""
        with self._condition:
            self._condition.wait_for(lambda: str(self._count) != known, WATCH_S)
            return str(self._count)
