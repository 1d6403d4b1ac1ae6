"""The result of one precondition of an operator request, and which result refuses the request."""

from appliance.frozen import frozen


@frozen
class Check:
    code: str
    candidate: str
    """the member that was checked; empty for a check of the whole cluster"""
    ok: bool
    detail: str
    """the result with its figures, and how to fix a failure"""
    warning: bool = False
    """the check failed or could not run, but does not refuse the request; `ok` is then true"""


def not_verified(code: str, candidate: str, detail: str) -> Check:
    """Return the result of a check that could not run, and does not refuse the request."""
    return Check(code, candidate, True, detail, warning=True)


def runs_owner_code(detail: str) -> Check:
    """Announce where one of PostgreSQL's tools runs code of an ordinary owner in a superuser's session."""
    return Check("owner.code", "", True, detail)


def refusal(checks: tuple[Check, ...]) -> Check | None:
    """Return the check that blocks the request: a cluster check, or the first failure if no candidate passes."""
    failed = next((c for c in checks if not c.candidate and not c.ok), None)
    if failed is not None:
        return failed
    candidates = {c.candidate for c in checks if c.candidate}
    passing = {n for n in candidates if all(c.ok for c in checks if c.candidate == n)}
    if passing:
        return None
    return first_failed(checks) or Check(
        "candidate.none", "", False, "the cluster has no standby: add one, or wait until one is streaming"
    )


def first_failed(checks: tuple[Check, ...]) -> Check | None:
    return next((check for check in checks if not check.ok), None)
