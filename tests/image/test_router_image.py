"""The router's image, built from its Containerfile on a Debian 13 and run with buildah."""

import os
import signal
import subprocess
import tempfile
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil
import pytest

from tests.harness.cluster import Cluster
from tests.harness.operating import do
from tests.harness.places import free_ports
from tests.harness.router import TABLE, Clients, invite
from tests.image.buildah import Buildah
from tests.lab.host import wait_until

pytestmark = pytest.mark.timeout(1800)
IMAGE = "localhost/router"
STATE = "/var/lib/appliance-router"
UID = 10001


@pytest.fixture(scope="module")
def buildah():
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        made = Buildah(Path(directory))
        made.make_base("localhost/base")
        made.build(IMAGE, "localhost/base")
        yield made


@contextmanager
def running(argv, log):
    """Yield buildah's process, and the container's first process, to which an engine sends its signals."""
    with (
        log.open("wb") as file,
        subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=file, stderr=file) as process,
    ):
        started = []
        try:
            wait_until(lambda: "router: ready" in log.read_text() or process.poll() is not None, 120, "it starts")
            assert process.poll() is None, log.read_text()
            started = psutil.Process(process.pid).children(recursive=True)
            yield process, next(each for each in started if each.name() == "tini")
        finally:
            with suppress(psutil.Error):
                started += psutil.Process(process.pid).children(recursive=True)
            for each in started:
                with suppress(psutil.Error):
                    each.kill()
            process.kill()


def test_the_image_holds_no_private_key_and_no_state(buildah):
    root = Path(buildah("mount", buildah("from", IMAGE)))
    search = ["grep", "-rlIE", "^-----BEGIN .*PRIVATE KEY", *(root / each for each in ("etc", "opt", "root", "var"))]
    assert subprocess.run(search, capture_output=True, text=True, check=False).stdout == ""
    assert list((root / STATE[1:]).iterdir()) == []
    assert [each.partition("=")[0] for each in buildah.configuration(IMAGE)["Env"]] == ["PATH"]


def test_clients_of_the_image_see_no_error_in_a_switchover(buildah):
    configuration, container = buildah.configuration(IMAGE), buildah("from", IMAGE)
    port = free_ports(3)[0]
    with Cluster(3) as cluster:
        cluster.up()
        old = cluster.wait_whole()
        old.sql(TABLE)
        (state := cluster.directory / "volume").mkdir()
        os.chown(state, UID, UID)
        volume = ("--volume", f"{state}:{STATE}")
        words = [*configuration["Entrypoint"], "--listen", f"127.0.0.1:{port}"]
        start = buildah.run_command(container, words, *volume, "--env", f"APPLIANCE_ROUTER_TOKEN={invite(old)}")

        def is_healthy():
            argv = buildah.run_command(container, configuration["Healthcheck"]["Test"][1:], *volume)
            return subprocess.run(argv, stdin=subprocess.DEVNULL, check=False).returncode == 0

        assert not is_healthy()
        with running(start, cluster.directory / "router.log") as (process, first):
            inside = [first, *first.children(recursive=True)]
            assert {uid for each in inside for uid in each.uids()} == {UID}
            assert is_healthy()
            with Clients(f"postgresql://app:{old.password()}@127.0.0.1:{port}/app") as clients:
                do(old, "switchover", "--yes")
            clients.expect_no_error()
            new = cluster.primary()
            assert new is not old
            clients.expect_no_loss(new)

            pooler = next(each for each in inside if each.name() == "pgbouncer")
            pooler.suspend()
            assert not is_healthy()
            pooler.resume()

            first.send_signal(signal.SIGTERM)
            assert process.wait(60) == 0
            assert [each for each in inside if each.is_running()] == []
        cluster.wait_until(lambda: new.get("routers")["routers"] == [], 30, "the router has left, and is not lost")
