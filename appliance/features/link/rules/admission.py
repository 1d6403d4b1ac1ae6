"""The requests `link invite`, `link accept` and `link remove`."""

from dataclasses import field
from typing import ClassVar, Literal

from appliance.cluster.apply import apply
from appliance.cluster.commands import Command
from appliance.cluster.links.commands import BeginLink, EndLink, InviteLink
from appliance.cluster.links.values import Authorities, Card, Link, LinkKind
from appliance.cluster.refusal import Refusal
from appliance.cluster.sites.roles import bound
from appliance.frozen import frozen, replace
from appliance.ha.admission.spec import ADMIN, OperationSpec, RequestContext
from appliance.ha.agent.sites import is_up
from appliance.ha.election.other_site import still_runs
from appliance.ha.model import conflicts
from appliance.ha.model.checks import Check
from appliance.ha.model.conflicts import Conflicts, Outcome


@frozen
class InviteRequest:
    link: Link
    kind: Literal["link_invite"] = "link_invite"


@frozen
class AcceptRequest:
    link: str
    link_kind: LinkKind
    secret: str = field(repr=False)
    card: Card
    """the token's; the Raft leader replaces it with the inviter's answer"""
    major: int = 0
    kind: Literal["link_accept"] = "link_accept"
    tests_s: ClassVar[float] = 20.0


@frozen
class RemoveRequest:
    peer: str
    """its name, or the link's ID"""
    stopped: str = ""
    kind: Literal["link_remove"] = "link_remove"


def applies(context: RequestContext, command: Command, code: str, detail: str) -> Check:
    """Try the command on the present state. `code` and `detail` describe a success."""
    refused = apply(context.state, command).refused
    if refused is not None:
        code, detail = Refusal.parse(refused)
    return Check(code, "", refused is None, detail)


def _tls_check(context: RequestContext) -> Check:
    plain = sorted(name for name, seen in context.reports.items() if seen.report.certificate is None)
    ok = not plain and context.linked.authorities is not None
    lacks = f"a link needs TLS, which {', '.join(plain) or 'the Raft leader'} lacks; see `appliance certs --help`"
    return Check("link.tls", "", ok, "the members have certificates" if ok else lacks)


def _own(context: RequestContext) -> Authorities:
    return context.linked.authorities or Authorities()


def _invite(request: InviteRequest, context: RequestContext) -> InviteLink:
    return InviteLink(request.link, _own(context), context.order)


def _invite_checks(request: InviteRequest, context: RequestContext) -> tuple[Check, ...]:
    if not context.state.initialised:
        detail = "this cluster is not bootstrapped; run `appliance link invite` on the cluster that has the data"
        return (Check("cluster.uninitialised", "", False, detail),)
    return _tls_check(context), applies(context, _invite(request, context), "link.exists", "a token can be created")


def _begin(request: AcceptRequest, context: RequestContext) -> BeginLink:
    return BeginLink(request.link, request.link_kind, request.card, _own(context), context.order)


def _accept_checks(request: AcceptRequest, context: RequestContext) -> tuple[Check, ...]:
    if request.link_kind is LinkKind.ARBITER:
        return (Check("link.kind", "", False, "this token is for an arbiter; list it in the arbiter's file"),)
    fits = f"this cluster can be linked to {request.card.cluster}"
    return _tls_check(context), applies(context, _begin(request, context), "link.roles", fits)


def _accept_conflicts(request: AcceptRequest, context: RequestContext) -> Conflicts:
    refused = request.link_kind is LinkKind.SITE and context.state.upgrade is not None
    return replace(conflicts.NONE, upgrade=Outcome.REFUSE) if refused else conflicts.NONE


def _found(request: RemoveRequest, context: RequestContext) -> Link | None:
    named = [link for link in context.state.links.values() if request.peer in {link.id, link.peer}]
    return min(named, key=lambda link: link.card is not None, default=None)  # an open invitation goes first


def _end(request: RemoveRequest, context: RequestContext) -> EndLink:
    link = _found(request, context)
    return EndLink(link.id if link is not None else "", bool(request.stopped), context.order)


def _remove_checks(request: RemoveRequest, context: RequestContext) -> tuple[Check, ...]:
    link = _found(request, context)
    if link is None:
        return (Check("link.unknown", "", False, f"there is no link to {request.peer!r}; see `appliance link status`"),)
    seen = context.linked.links.get(link.id)
    if request.stopped and request.stopped != link.peer:
        return (Check("site.stopped", "", False, f"--stopped names {request.stopped}, but the peer is {link.peer}"),)
    if request.stopped and seen is not None and seen.up:
        return (Check("site.stopped", "", False, f"{link.peer} is not stopped: it still answers"),)
    if request.stopped and link.kind is LinkKind.SITE and (runs := still_runs(context.reports)):
        return (Check("site.stopped", "", False, f"{link.peer} is not stopped: {runs}"),)
    if (
        link.kind is LinkKind.ARBITER
        and link.card
        and bound(context.state)
        and not is_up(context.state, context.linked)
    ):
        detail = "the other site does not answer, so writes would stop without the arbiter"
        detail += "; see `appliance site resume --help`"
        return (Check("site.bound", "", False, detail),)
    return (applies(context, _end(request, context), "site.bound", f"the link to {link.peer or 'any peer'} can end"),)


INVITE = OperationSpec(InviteRequest, _invite_checks, _invite, conflicts=conflicts.NONE, needs=(ADMIN,))
ACCEPT = OperationSpec(AcceptRequest, _accept_checks, _begin, conflicts=_accept_conflicts, needs=(ADMIN,))
REMOVE = OperationSpec(
    RemoveRequest, _remove_checks, _end, needs_reports=False, conflicts=conflicts.NONE, needs=(ADMIN,)
)
