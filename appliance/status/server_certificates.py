"""Findings about the certificates that clients see in place of the nodes' own."""

from collections.abc import Iterator, Mapping

from appliance.cluster.values import NodeRole
from appliance.ha.model.reports import ServerCertificateSeen
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import Finding

_HOW_TO = "docs/how-to/tls-and-passwords.md"


def server_certificate_findings(present: CurrentStatus) -> Iterator[Finding]:
    reported = _reported(present)
    serving = [name for name, seen in reported.items() if seen and seen.expires_at and _has_postgres(present, name)]
    for name, seen in reported.items():
        if seen is not None and seen.problem:
            hint = "install a valid certificate and key; the node loads them within seconds"
            yield Finding("certificate.server", "degraded", name, f"{name}: {seen.problem}", hint)
        elif seen is None and serving and _has_postgres(present, name):
            message = f"{name} has no tls.server_ca, so it cannot verify the certificate of {', '.join(serving)}"
            hint = "set tls.server_ca as on the other members, and restart its node process"
            yield Finding("certificate.server", "degraded", name, message, hint)


def server_certificate_notices(present: CurrentStatus) -> Iterator[Finding]:
    for name, seen in _reported(present).items():
        if seen is not None and seen.notice:
            message = f"the server certificate of {name}: {seen.notice}"
            yield Finding("certificate.server_pending", "advice", name, message, f"see {_HOW_TO}")


def _reported(present: CurrentStatus) -> Mapping[str, ServerCertificateSeen | None]:
    reports = {name: present.report(name) for name in sorted(present.state.members)}
    return {name: seen.report.server_certificate for name, seen in reports.items() if seen is not None}


def _has_postgres(present: CurrentStatus, name: str) -> bool:
    return present.state.members[name].role is not NodeRole.WITNESS
