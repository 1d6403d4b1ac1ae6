"""What this node process has heard and seen about the sites, with the times. Any thread may call it."""

import math
import threading
from collections.abc import Mapping
from dataclasses import dataclass, field

from appliance.cluster.links.values import LinkKind
from appliance.cluster.sites.roles import bound, follows
from appliance.cluster.sites.values import Term
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Position
from appliance.frozen import frozen, replace
from appliance.ha.agent.sites import Evidence
from appliance.ha.model.linked.link_messages import SETTINGS, Answer, Watch
from appliance.ha.model.linked.links import Arbitration, Progress, SiteSeen
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import is_writable, may_resume
from appliance.ha.model.reports import Report, ReportSeen

_OTHER_VERSION = "runs another major version of PostgreSQL"


@frozen
class _Confirmation:
    term: int = 0
    sent_s: float = -math.inf
    after_s: float = 0.0
    """the setting that the question has stated; a later, longer one does not extend it"""


@frozen
class _OfTerm:
    """What the other site and the arbiter have said in one term."""

    term: int = 0
    progress: Progress | None = None
    known: Position | None = None
    known_s: float = 0.0


@dataclass
class Memory:
    _lock: threading.Lock = field(default_factory=threading.Lock)
    _confirmations: dict[LinkKind, _Confirmation] = field(default_factory=dict)
    _of_term: _OfTerm = field(default_factory=_OfTerm)
    _arbitration: Arbitration | None = None
    _primary_s: float = -math.inf
    _contact: tuple[int, float] = (0, -math.inf)
    """the term that the log had at the last contact with the quorum, and that time"""
    _statement_s: float = -math.inf
    _confirmed_peer_s: float = -math.inf
    _shares_settings: bool = False
    _system: str = ""
    """Positions count only under this site's system identifier, which a major upgrade changes (R22)."""

    def heard(self, kind: LinkKind, watch: Watch, sent_s: float, answer: Answer) -> None:
        own, theirs, arbitration = watch.card.site, answer.card.site, answer.arbitration
        with self._lock:
            if answer.confirmed and own is not None:
                after_s = own.bound.after_s if own.bound is not None else 0.0
                self._confirmations[kind] = _Confirmation(answer.confirmed, sent_s, after_s)
            if kind is LinkKind.ARBITER and arbitration is not None:
                self._arbitration, term = arbitration, arbitration.term
                same = not self._system or arbitration.system_identifier in {"", self._system}
                if same and term is not None and term.owner == arbitration.holder != watch.card.cluster:
                    self._note(term.number, None, arbitration.position, sent_s - arbitration.silence_s)
            elif kind is LinkKind.SITE and theirs is not None and answer.progress is not None:
                self._shares_settings = SETTINGS in watch.capabilities and SETTINGS in answer.capabilities
                is_standby = theirs.term.owner == watch.card.cluster
                # A site that is still yielding reports the WAL of its own primary.
                position = answer.progress.furthest if theirs.stopped or not is_standby else None
                if self._system and answer.card.system_identifier not in {"", self._system}:
                    self._of_term = _OfTerm(theirs.term.number, Progress(objection=_OTHER_VERSION))
                else:
                    self._note(theirs.term.number, answer.progress, position, sent_s, may_fall=is_standby)

    def _note(
        self, term: int, progress: Progress | None, position: Position | None, at_s: float, *, may_fall: bool = False
    ) -> None:
        known = self._of_term if term <= self._of_term.term else _OfTerm(term)
        if term < known.term:
            return
        if position is not None and (may_fall or known.known is None or position >= known.known):
            known = replace(known, known=position, known_s=max(at_s, known.known_s))
        self._of_term = replace(known, progress=progress or known.progress)

    def observe(
        self, state: ClusterState, observation: Observation, reports: Mapping[str, ReportSeen], now_s: float
    ) -> None:
        """A statement counts only in a process that has seen it arrive, and from the last contact before that."""
        assert state.site is not None
        appointment, number, primary = state.appointment, state.site.term.number, reports.get(state.primary or "")
        with self._lock:
            if self._system not in {"", state.system_identifier}:
                self._of_term = _OfTerm()
            self._system = state.system_identifier
            if follows(state) or state.last_primary is None or appointment is None:
                self._primary_s = -math.inf
            elif (
                may_resume(state, observation)
                and is_writable(observation)
                and (appointment.opened or observation.opened_lsn is not None)
            ):
                self._primary_s = now_s
            elif appointment.opened and primary is not None and _runs_as_primary(primary.report, appointment.epoch):
                self._primary_s = max(self._primary_s, now_s - primary.age_s)
            if number != self._contact[0]:
                self._statement_s, self._contact = self._contact[1], (number, -math.inf)
            if observation.contact_s is not None:
                self._contact = number, now_s - observation.contact_s

    def confirms_peer(self, now_s: float) -> None:
        with self._lock:
            self._confirmed_peer_s = max(self._confirmed_peer_s, now_s)

    def evidence(self, state: ClusterState, now_s: float) -> Evidence:
        assert state.site is not None
        number, terms = state.site.term.number, bound(state)
        with self._lock:
            valid = {kind: each for kind, each in self._confirmations.items() if each.term == number}
            primary_s = self._primary_s
            statement_s = self._statement_s if self._contact[0] == number else -math.inf
        peer, arbiter = (valid.get(kind, _Confirmation()) for kind in (LinkKind.SITE, LinkKind.ARBITER))
        after_s = terms.after_s if terms is not None else 0.0
        by_peer_s, by_arbiter_s = (each.sent_s + min(each.after_s, after_s) / 2 - now_s for each in (peer, arbiter))
        return Evidence(now_s - peer.sent_s, now_s - primary_s, now_s - statement_s, by_peer_s, by_arbiter_s)

    def arbiters_term(self) -> Term | None:
        arbitration = self._arbitration
        return arbitration.term if arbitration is not None else None

    def forget_arbiter(self) -> None:
        self._arbitration = None

    def seen(self, term: int, now_s: float, leading_s: float) -> SiteSeen:
        with self._lock:
            said, silence_s = self._of_term, min(now_s - self._confirmed_peer_s, leading_s)
        said = said if said.term == term else _OfTerm()
        age_s = now_s - said.known_s if said.known is not None else None
        return SiteSeen(
            peer=said.progress,
            known=said.known,
            known_age_s=age_s,
            arbiter=self._arbitration,
            silence_s=silence_s,
            shares_settings=self._shares_settings,
        )


def _runs_as_primary(report: Report, epoch: int) -> bool:
    """A primary that answers no SQL counts too, so that its failover needs no other site."""
    return report.running and report.renew_epoch == epoch and not report.in_recovery
