"""Run PostgreSQL's tools and superuser SQL on the hosts of a campaign, as an administrator would."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psycopg

from appliance.node.runtime.privileges import run_user
from tests.chaos.field import Field
from tests.harness.node import Node
from tests.harness.places import give
from tests.harness.processes import kill_all

TOOL_LIMIT_S = 60.0


def start_tool(field: Field, host: str, tool: str, *arguments: object, log: Path) -> subprocess.Popen[bytes]:
    """Start a PostgreSQL program as the nodes' user, inside the network namespace of `host`."""
    user = run_user()
    enter = ["nsenter", f"--net=/run/netns/{field.network.namespace(host)}", f"-S{user.pw_uid}", f"-G{user.pw_gid}"]
    with log.open("ab") as output:
        give(log)
        return subprocess.Popen(
            [*enter, field.binaries.tool(tool), *map(str, arguments)],
            cwd="/",
            env={"PATH": os.environ["PATH"], "LC_ALL": "C"},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        )


def pg_ctl(field: Field, host: str, data_dir: Path, *arguments: object, log: Path) -> int:
    """Run pg_ctl on a host and return its exit code."""
    with start_tool(field, host, "pg_ctl", "-D", data_dir, "-l", log, "-t", 20, *arguments, log=log) as process:
        try:
            return process.wait(TOOL_LIMIT_S)
        finally:
            process.kill()


@contextmanager
def scratch_directory(field: Field, name: str) -> Iterator[Path]:
    """Provide a directory outside every node; remove it in the end, with all processes that use it."""
    directory = field.cluster.directory / name
    directory.mkdir()
    give(directory)
    try:
        yield directory
    finally:
        kill_all(directory)
        shutil.rmtree(directory)


def copy(source: Path, target: Path) -> None:
    """Copy a file or directory with its owners and modes."""
    subprocess.run(["cp", "-a", source, target], check=True, timeout=TOOL_LIMIT_S)


@contextmanager
def session(node: Node) -> Iterator[psycopg.Connection]:
    """Open a superuser session whose statements time out and whose commits do not wait for a standby."""
    connection = psycopg.connect(
        host=str(node.directory / "run"),
        port=node.place.postgres_port,
        user="postgres",
        dbname="postgres",
        connect_timeout=5,
        autocommit=True,
        options="-c statement_timeout=30s -c synchronous_commit=local",
    )
    try:
        yield connection
    finally:
        connection.close()  # without a rollback: the server may be gone


def sql(node: Node, *statements: str) -> list[tuple[Any, ...]]:
    """Run the statements in one session and return the rows of the last one."""
    with session(node) as connection:
        cursors = [connection.execute(statement.encode()) for statement in statements]
        return cursors[-1].fetchall() if cursors[-1].description else []
