"""Find what a server has under its old manager, and would not have after the adoption."""

import re
from collections.abc import Iterator

from appliance.cluster.config import read_policy
from appliance.config.model import NodeConfig
from appliance.config.sections import variable_problem
from appliance.features.adopt import environment
from appliance.features.adopt.managers.patroni_config import is_unknown
from appliance.features.adopt.rules.admission import NOT_KEPT
from appliance.features.adopt.server import Server
from appliance.postgres.config.settings import CONTROLLED, DEFAULTS, server_environment
from appliance.postgres.config.ssl import CONTROLLED_WITH_TLS
from appliance.postgres.util.files import read_text

_HIDDEN = re.compile(r"(?<![\w./-])(/home/|/root/|/run/user/)|\bsudo\b")
"""What the node's systemd unit hides or forbids."""
_SIGNIFICANT = re.compile(
    r"postgresql\.(callbacks|on_\w+|pre_promote|before_stop|(parameters|pg_hba|pg_ident)_(primary|replica))"
    r"|PATRONI_\*|slots|ignore_slots|failover|location|site|synchronous_\w+|maximum_lag_on_\w+|restapi\.verify_client"
    r"|(promote|follow|event_notification|failover_validation|child_nodes_disconnect)_command"
)
"""The keys of `adopt.not_kept` that affect more than the old manager itself. So may any key that is not known."""
_PLAN_AGAIN = "run `appliance adopt plan` again, and restart the node"


def pending(config: NodeConfig, server: Server) -> Iterator[str]:
    """Yield the edits of the server's files that are not in force, except for values that are replaced anyway."""
    proposed = {**read_policy(config.bootstrap.config).parameters, **config.postgresql.parameters}
    replaced = {name for name, value in proposed.items() if server.running.get(name) != value}
    replaced |= (CONTROLLED - DEFAULTS.keys()) | (CONTROLLED_WITH_TLS - {"ssl_ca_file"} if config.tls else set())
    if names := [name for name in server.pending if name not in replaced]:
        yield (
            f"changes of {', '.join(names)} wait for a reload or a restart, and are not carried over; withdraw them,"
            f" or apply them with the old manager, {_PLAN_AGAIN}"
        )
    yield from (f"its configuration does not load: {error}" for error in server.file_errors)
    if server.hba_errors:
        yield f"{server.running['hba_file']} does not load: {', '.join(server.hba_errors)}"


def losses(config: NodeConfig, server: Server) -> Iterator[tuple[str, str]]:
    """Yield what an operator can accept."""
    assert config.adopt is not None
    running, section = server.running, config.postgresql
    logical = sorted(name for name, kind in server.slots.items() if kind == "logical")
    if logical and not server.standby:
        yield (
            "adopt.logical_slots",
            f"the logical slots {', '.join(logical)} survive a failover only after `adopt finish`",
        )
    yield from (("adopt.certificate", detail) for detail in _certificates(config, server))
    if "restapi.certfile" in config.adopt.not_kept and not config.http.tls:
        yield "adopt.https", "health checks change from HTTPS to HTTP, because node.yml has no `http.tls`"
    programs = (*section.callbacks.programs.values(), section.pre_promote or (), section.before_stop or ())
    used = {
        "data_dir": str(server.data_dir.resolve()),
        "archive_command": running["archive_command"],
        **{
            f"the variable {name}": text
            for name, text in section.environment.items()
            if name not in environment.DEFAULTED
        },
        "HOME": f"{section.environment.get('HOME')}/" if running["archive_mode"] != "off" else "",
        "a callback": " ".join(word for program in programs for word in program),
    }
    if hidden := [what for what, text in used.items() if _HIDDEN.search(text)]:
        yield "adopt.sandbox", f"the node's unit hides home directories and forbids sudo; check {', '.join(hidden)}"
    yield from ((NOT_KEPT, detail) for detail in (*_settings(config, server), *_variables(config, server)))


def _certificates(config: NodeConfig, server: Server) -> Iterator[str]:
    assert config.adopt is not None
    if config.tls is None:
        return
    keep = "to keep it, set tls.server_cert, tls.server_key and tls.server_ca"
    present = server.data_dir / server.running["ssl_cert_file"]
    future = config.tls.server_cert or config.tls.cert
    if server.running["ssl"] == "on" and read_text(present) != read_text(future):
        yield f"clients get the certificate {future} instead of {present}; {keep}"
    if "restapi.certfile" in config.adopt.not_kept and config.http.tls and config.tls.server_cert is None:
        yield f"health checks get the certificate {future} instead of Patroni's restapi.certfile; {keep}"


def _settings(config: NodeConfig, server: Server) -> Iterator[str]:
    assert config.adopt is not None
    running = server.running
    yield from (
        f"{key} is not kept: {why}"
        for key, why in config.adopt.not_kept.items()
        if _SIGNIFICANT.fullmatch(key) or (config.adopt.source == "patroni" and is_unknown(key))
    )
    if config.tls and server.client_ca not in {None, config.tls.ca} and not config.postgresql.client_ca:
        yield f"ssl_ca_file is replaced by tls.ca; set postgresql.client_ca to {server.client_ca}"
    if others := running["unix_socket_directories"].partition(",")[2].strip():
        yield f"unix_socket_directories loses {others}; point local clients at {config.postgresql.socket_dir}"
    if running["recovery_end_command"]:
        yield "recovery_end_command is not kept; use postgresql.callbacks.on_role_change"
    if running["ssl"] == "on" and running["ssl_min_protocol_version"] < "TLSv1.2":
        yield "ssl_min_protocol_version becomes TLSv1.2; update older clients"


def _variables(config: NodeConfig, server: Server) -> Iterator[str]:
    known = server_environment().keys() | config.postgresql.environment.keys() | environment.DEFAULTED
    for name, value in environment.deliberate(server.environment).items():
        if name not in known:
            problem = variable_problem(name, value) or f"is not in postgresql.environment; {_PLAN_AGAIN}"
            yield f"the server's variable {name}: {problem}"


def host_settings(config: NodeConfig) -> tuple[str, ...]:
    """Return the keys of this node.yml that a new member needs too, to behave alike as the primary."""
    section = config.postgresql
    keys = (
        *(f"environment.{name}" for name in section.environment.keys() - environment.DEFAULTED),
        *(f"callbacks.{name}" for name in section.callbacks.programs),
        *(["callbacks.primary_role"] if section.callbacks.primary_role != "primary" else []),
        *(name for name in ("client_ca", "pre_promote", "before_stop") if getattr(section, name)),
    )
    return tuple(sorted(f"postgresql.{key}" for key in keys))
