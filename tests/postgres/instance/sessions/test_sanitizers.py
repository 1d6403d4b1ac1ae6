"""The whole session module under the address and undefined behavior sanitizers, in an ordinary server.

They see the module's own accesses, and memory that PostgreSQL has returned to the C library. They do not see a chunk
that was freed within a live memory context; a server with assertions overwrites those.
"""

import ctypes
import os
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

import pytest

from appliance import frozen
from appliance.features.commit_wait import build
from appliance.postgres.config import modules
from tests.harness import session_judge
from tests.harness.commit_wait import as_root
from tests.suite.debian import call

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
_COMPILER = "cc -g -fsanitize=address,undefined -fno-sanitize-recover=all"
_ADDR_NO_RANDOMIZE = 0x40000
_PROCEDURE = """
CREATE PROCEDURE undo(cursors int) LANGUAGE plpgsql AS $$ DECLARE rows refcursor; BEGIN
  FOR i IN 1..cursors LOOP rows := NULL; OPEN rows FOR SELECT 1; END LOOP;
  ROLLBACK;
END $$
"""
_ROLL_BACK = "CALL undo(%s)"
"""With a parameter, each call has a plan of its own, which the rollback frees."""
_CURSORS = 150
"""PostgreSQL keeps up to 100 freed memory contexts. The cursors free more, so that the plan's is really freed."""


@pytest.fixture(scope="session")
def sanitized_module(server, scratch):
    """Its planted faults run only for statements that name them."""
    compiler = f"{_COMPILER} {Path(__file__).with_name('planted_faults.c')}"
    directory = scratch / f"sanitized-{server.major}"
    # The trial's server would lack the sanitizer's library.
    with as_root(), patch.dict(os.environ, CC=compiler), patch.object(build, "check_works"):
        module, _ = build.build(modules.SESSIONS, server, directory, download=True)
    return module


@pytest.fixture(scope="session")
def runtime(scratch):
    """Return the libraries that start the sanitizer before any other library's constructor.

    Otherwise p11-kit starts it from within newlocale(), and PostgreSQL waits forever for a lock of the C library.
    """
    starter = scratch / "start_sanitizer.so"
    with as_root():
        call("cc", "-shared", "-fsanitize=address", "-Wl,-z,initfirst", "-o", starter, "-xc", "-", input=b"int unused;")
    return f"{call('cc', '-print-file-name=libasan.so').strip()}:{starter}"


@contextmanager
def _fixed_addresses():
    """Newer kernels can place a program where older sanitizers need their shadow memory."""
    personality = ctypes.CDLL(None).personality
    usual = personality(_ADDR_NO_RANDOMIZE)
    try:
        yield
    finally:
        personality(usual)


@pytest.fixture
def sanitized(rig, runtime, sanitized_module):
    """The first report ends its process."""
    variables = {
        "LD_PRELOAD": f"{runtime}:{sanitized_module}",
        "ASAN_OPTIONS": "detect_leaks=0:verify_asan_link_order=0",  # the commit wait module comes first
    }
    rig.administer(_PROCEDURE)
    with _fixed_addresses():
        rig.restart(with_module=False, tell_router=False, variables=variables)
    return rig


@contextmanager
def no_report(server):
    try:
        yield
    finally:
        server.stop()  # the module also runs when a backend exits
        log = server.log()
        assert "Sanitizer" not in log, log[log.find("Sanitizer") :][:6000]
        assert "runtime error" not in log, log[-4000:]


@pytest.mark.parametrize("mode", ["report", "refuse"])
def test_random_sessions(sanitized, mode):
    rig = sanitized
    rig.administer(session_judge.SCHEMA)
    rig.follow(connections=session_judge.POOL_SIZE, sessions=frozen.replace(rig.route.sessions, mode=mode))
    steps = session_judge.script(f"sanitizers {mode}", 120, switches=3)
    with no_report(rig.server):
        counts = session_judge.judge(steps, rig.dsn(), lambda: rig.dsn("direct"), rig.reconnect)
    assert counts["equal"] > 1000


def test_a_procedure_that_rolls_back(sanitized):
    with no_report(sanitized.server):
        for port in ("writes", "sessions", "direct"):
            client = sanitized.client(port)
            for prepare in (False, True):
                assert client.execute(_ROLL_BACK, [_CURSORS], prepare=prepare).statusmessage == "CALL"


@pytest.mark.parametrize(
    ("fault", "report"),
    [("use after free", "heap-use-after-free"), ("shift by the length of this text", "shift exponent")],
)
def test_a_planted_fault_is_reported(sanitized, fault, report):
    client = sanitized.client()
    with pytest.raises(AssertionError, match=report), no_report(sanitized.server):
        client.execute(f"{_ROLL_BACK} /* {fault} */", [_CURSORS])
