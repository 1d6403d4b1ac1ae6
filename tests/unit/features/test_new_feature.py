"""A feature is one folder and one line in the registry, and its code is imported only when it is needed."""

import json
import os
import pickle
import re
import shutil
import subprocess
import sys
from textwrap import dedent

import pytest

from appliance.cluster.records import Config
from tests.harness.sweeper import REPOSITORY
from tests.unit.api.building import published, raft, state
from tests.unit.cluster.building import AT

FOLDER = {
    "__init__": "",
    "feature": """
        from appliance.features.declaration import Feature

        FEATURE = Feature(
            "pulse",
            service=".code:Pulse",
            active=lambda _config, _snapshot, uptime_s: uptime_s >= 10,
            routes=".routes:router",
            commands={"pulse": ".code:command"},
            help_group="Examples",
            findings=(".code:findings",),
            metrics=(".code:metrics",),
        )
    """,
    "code": """
        from appliance.cli.client.api import connect
        from appliance.node.features.service import Job, Service
        from appliance.status.snapshot import Finding

        BEATS = []

        class Pulse(Service):
            def plan(self, snapshot):
                return [Job("beat", lambda _: BEATS.append(snapshot.node) or 2.0, limit_s=1.0)]

        def findings(status):
            yield Finding("pulse.slow", "degraded", status.me, f"{len(BEATS)} beats", "")

        def metrics(page, status):
            page.counter("appliance_beats_total", "Beats.", len(BEATS))

        def command():
            "List the beats."
            print(*connect().read("/api/v1/pulse")["beats"])
    """,
    "routes": """
        from appliance.api.v1.dependencies import answer
        from appliance.api.v1.router import Router
        from appliance.features.pulse.code import BEATS

        router = Router(prefix="/api/v1")

        @router.get("/pulse")
        async def pulse():
            return answer({"beats": BEATS})
    """,
}
NODE = """
import contextlib, http.client, io, json, pathlib, pickle, sys, types
import appliance.node.daemon
from appliance.api.server import ApiServer
from appliance.cli.main import run
from tests.harness.features import Driver

def get(path):
    connection = http.client.HTTPConnection(address, timeout=60)
    connection.request("GET", path)
    return connection.getresponse().read().decode()

def cli(word):
    with contextlib.redirect_stdout(io.StringIO()) as out:
        run(["--api", address, word])
    return out.getvalue()

snapshot = pickle.load(sys.stdin.buffer)
gateway = types.SimpleNamespace(snapshot=lambda: snapshot, now_s=lambda: snapshot.taken_s, own_metrics=str)
server = ApiServer(gateway, "127.0.0.1:0", None, "token")
server.start()
address = f"127.0.0.1:{server.addresses[0][1]}"
try:
    driver = Driver(types.SimpleNamespace(setattr=setattr), pathlib.Path.cwd(), snapshot)
    driver.run(9)
    seen = {"health": get("/primary"), "failures": driver.failures, "idle": list(sys.modules)}
    driver.run(6)
    seen |= {"status": cli("status"), "metrics": get("/metrics")}
    print(json.dumps(seen | {"pulse": cli("pulse"), "help": cli("--help")}))
finally:
    server.stop(5.0)
"""


@pytest.fixture(scope="module")
def seen(tmp_path_factory):
    """Run a node's scheduler, API and command line from a copy of the source that has one more feature."""
    root = tmp_path_factory.mktemp("source")
    features = shutil.copytree(REPOSITORY / "appliance", root / "appliance") / "features"
    (features / "pulse").mkdir()
    for name, text in FOLDER.items():
        (features / "pulse" / f"{name}.py").write_text(dedent(text))
    registry = features / "registry.py"
    registry.write_text(registry.read_text().replace("NAMES = (\n", 'NAMES = (\n    "pulse",\n'))
    environment = {**os.environ, "PYTHONPATH": f"{root}:{REPOSITORY}"}
    # The Raft leader also records the findings of all features, and a due verification starts its own feature.
    plain = published(raft=raft("follower"), state=state(config=Config(1, {}, AT)))
    command, snapshot = [sys.executable, "-c", NODE], pickle.dumps(plain)
    return json.loads(subprocess.check_output(command, input=snapshot, cwd=root, env=environment, timeout=100))


def test_a_new_feature_has_its_job_route_command_finding_and_metric(seen):
    assert seen["pulse"] == "pg1 pg1 pg1\n"
    assert "Examples: pulse List the beats." in " ".join(seen["help"].split())
    assert "pulse.slow  3 beats" in seen["status"]
    assert 'appliance_beats_total{scope="shop",name="pg1"} 3' in seen["metrics"]


def test_a_plain_node_imports_only_the_declarations(seen):
    assert (json.loads(seen["health"])["role"], seen["failures"]) == ("primary", [])
    optional = (name for name in seen["idle"] if not name.startswith("appliance.features.activity."))  # on by default
    below = {name.split(".", 3)[3] for name in optional if re.match(r"appliance\.features\.\w+\.", name)}
    assert below == {"feature"}
