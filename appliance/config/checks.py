"""What `appliance node --check` verifies beyond the file itself: the files that it names, and its exposure."""

import os
import shlex
from collections.abc import Iterator
from pathlib import Path

from appliance.cluster.addresses import is_loopback
from appliance.cluster.values import NodeRole
from appliance.config.model import NodeConfig
from appliance.config.neighbors import collisions, neighbors
from appliance.config.queries import load_queries
from appliance.input import read_key
from appliance.postgres.config.ssl import check_cas

_TLS_HOW_TO = "docs/how-to/certificates.md"


def file_problems(config: NodeConfig) -> Iterator[str]:
    """Yield an error for each named file or program that the node could not use. The node starts despite them.

    Also yield each collision with another node of this host.
    """
    yield from collisions(config, neighbors(config))
    has_postgres = config.role is not NodeRole.WITNESS
    for key, path, read in (
        ("http.queries", config.http.queries if has_postgres else None, load_queries),
        ("webhooks.secret_file", config.webhooks.secret_file, read_key),
        ("postgresql.client_ca", config.postgresql.client_ca if has_postgres else None, check_cas),
    ):
        try:
            if path is not None:
                read(path)
        except OSError as error:
            yield f"{key}: {path}: {str(error.strerror).lower()}; correct the path or its permissions"
        except ValueError as error:
            yield f"{key}: {path}: {error}"
    section = config.postgresql
    programs = {
        "postgresql.pre_promote": section.pre_promote,
        "postgresql.before_stop": section.before_stop,
        **{f"postgresql.callbacks.{name}": program for name, program in section.callbacks.programs.items()},
    }
    yield from _unusable(programs if has_postgres else {})


def warnings(config: NodeConfig) -> Iterator[str]:
    """The programs of `bootstrap` run once and on one host, so they may be missing."""
    bootstrap = config.bootstrap
    if not neighbors(config):  # only a warning, because the file may be meant for another host
        yield from collisions(config, neighbors(config, new=True))
    if config.role is not NodeRole.WITNESS:
        yield from _unusable(
            {"bootstrap.restore": bootstrap.restore, "bootstrap.post_bootstrap": bootstrap.post_bootstrap}
        )
    if not all(map(is_loopback, config.members.values())):
        for key, address in (("raft", config.raft_address), ("postgresql", config.postgres_address)):
            if address and is_loopback(address):
                yield f"{key}: members on other hosts cannot reach {address}; correct {key}.listen or {key}.advertise"
    if config.tls is not None and not config.tls.required:
        yield (
            "tls.required: is false, so unencrypted and unauthenticated Raft connections are accepted; remove it once"
            f" every member has TLS ({_TLS_HOW_TO})"
        )
    elif config.setup.plain_cluster and "tls" not in config.setup.chosen:
        yield (
            "tls: not set, so a bootstrap, an adoption or a join is refused; create the files as"
            f" `appliance init --help` explains, see {_TLS_HOW_TO}, or accept plain traffic with `tls: off`"
        )


def _unusable(programs: dict[str, tuple[str, ...] | None]) -> Iterator[str]:
    for key, path in ((key, Path(program[0])) for key, program in programs.items() if program):
        if not os.path.isfile(path):
            yield f"{key}: the program {path} does not exist; install it, or correct the path"
        elif not os.access(path, os.X_OK):
            yield f"{key}: {path} is not executable; run `chmod +x {shlex.quote(str(path))}`"
