"""With any archive, a forced failover keeps the standby's rows, and gains what can be replayed (R34, R35)."""

import shutil
import time

import pytest

from tests.harness.backups import LIMIT_S, new_repository, run, switch_wal
from tests.harness.cluster import NAME, Cluster
from tests.harness.places import give

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
FORCE = ("failover", "--to", "n2", "--allow-data-loss")
SYNCHRONOUS_ROWS, LATER_ROWS = 1000, 900
ALLOWED_S = 17.0
"""A failover without a replay takes about 2 s."""


class Scene:
    """Two data nodes and a witness. The standby has 1,000 rows in its current segment, and the archive 900 more."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.archive = new_repository(cluster, "archive")
        self.program = cluster.directory / "restore"
        self.restore_with(f'cp {self.archive}/"$1" "$2"')
        store = f"cp %p {self.archive}/t && mv {self.archive}/t {self.archive}/%f"
        for node in cluster:
            node.config["bootstrap"]["config"]["postgresql"] = {
                "parameters": {"archive_mode": "on", "archive_command": store},
                "recovery_conf": {"restore_command": f"{self.program} %f %p"},
            }
        self.segments = []

    def restore_with(self, command):
        self.program.write_text(f"#!/bin/sh\n{command}\n")
        self.program.chmod(0o755)

    def lose_primary(self, *, with_tablespace):
        cluster = self.cluster.up()
        primary, standby = cluster["n1"], cluster["n2"]
        primary.order("CREATE TABLE kept (id int)")
        switch_wal(primary)
        primary.order(f"INSERT INTO kept SELECT generate_series(1, {SYNCHRONOUS_ROWS})")
        standby.lose_host()
        location = new_repository(cluster, "tablespace")
        if with_tablespace:
            primary.order(f"CREATE TABLESPACE late LOCATION '{location}'")
        for _ in range(3):
            primary.order(f"INSERT INTO kept SELECT generate_series(1, {LATER_ROWS // 3})")
            self.segments.append(self.archive / switch_wal(primary))
        cluster.wait_until(self.segments[-1].exists, LIMIT_S, "it is archived")
        primary.lose_host()
        shutil.rmtree(location)
        standby.start()
        cluster.wait_until(lambda: standby.command(*FORCE, "--dry-run").returncode == 0, LIMIT_S, "it can be forced")
        cluster.wait_until(lambda: standby.view()["lease"]["status"] == "expired", LIMIT_S, "the lease has expired")

    def overwrite(self, file, offset, content):
        with file.open("r+b") as segment:
            segment.seek(offset)
            segment.write(content)
        give(file)

    def become_foreign(self):
        for file in self.archive.glob("?" * 24):
            self.overwrite(file, 24, b"another!")  # the system identifier

    def trickle(self):
        """One segment takes longer than a dry run may."""
        slowly = (
            f'for i in $(seq 0 15); do dd if={self.archive}/"$1" bs=1M skip=$i count=1 status=none; sleep 0.9; done'
        )
        self.restore_with(f'[ "$1" = {self.segments[0].name} ] || exec cp {self.archive}/"$1" "$2"\n{slowly} >"$2"')

    def hide_the_log(self):
        self.cluster["n2"].order("ALTER SYSTEM SET log_error_verbosity = terse")
        self.cluster["n2"].order("SELECT pg_reload_conf()")

    def fail_during_replay(self):
        self.restore_with(f'case "$2" in *RECOVERYXLOG) exit 255 ;; esac; cp {self.archive}/"$1" "$2"')


FAULTS = {
    # name: the fault, the rows gained from the archive, and what the result says
    "sound": (lambda scene: None, LATER_ROWS, "has replayed"),
    "zeros": (lambda scene: scene.overwrite(scene.segments[0], 0, bytes(16 << 20)), 0, "is damaged"),
    "hole": (lambda scene: scene.overwrite(scene.segments[0], 16384, bytes(8192)), 0, "differs from this member's WAL"),
    "foreign": (Scene.become_foreign, 0, "another cluster"),
    "later-zeros": (lambda scene: scene.overwrite(scene.segments[1], 0, bytes(16 << 20)), 300, "is damaged"),
    "later-checksum": (lambda scene: scene.overwrite(scene.segments[1], 4096, b"\xff" * 64), 300, "has stopped at"),
    "fails-slowly": (lambda scene: scene.restore_with("sleep 1; exit 1"), 0, "given up"),
    "hangs": (lambda scene: scene.restore_with("sleep 600"), 0, "given up"),
    "fails-during-replay": (Scene.fail_during_replay, 0, "has stopped at"),
    "unappliable": (lambda scene: None, 0, "cannot apply the record"),
    "unappliable-terse": (Scene.hide_the_log, 0, "cannot apply"),
    "slow-misses": (
        lambda scene: scene.restore_with(f'cp {scene.archive}/"$1" "$2" || {{ sleep 1; exit 1; }}'),
        LATER_ROWS,
        "has replayed",
    ),
}


@pytest.mark.parametrize("name", FAULTS)
def test_a_forced_failover_is_no_worse_than_without_the_replay(name, speed):
    fault, gained_rows, result = FAULTS[name]
    with Cluster(3, roles={"n3": "witness"}) as cluster:
        scene = Scene(cluster)
        scene.lose_primary(with_tablespace=name.startswith("unappliable"))
        fault(scene)
        began_s = time.monotonic()
        output = run(cluster["n2"], *FORCE, "--yes", "--cluster", NAME)
        speed("the forced failover", time.monotonic() - began_s, ALLOWED_S)
        assert cluster["n2"].writable()
        assert cluster["n2"].order("SELECT count(*) FROM kept") == [(SYNCHRONOUS_ROWS + gained_rows,)]
        assert result in output


@pytest.mark.parametrize("slowness", ["trickle", "latency", "after-recovery"])
def test_a_sound_archive_keeps_its_rows_however_slow_it_is(slowness):
    with Cluster(3, roles={"n3": "witness"}) as cluster:
        scene, survivor = Scene(cluster), cluster["n2"]
        scene.lose_primary(with_tablespace=False)
        if slowness == "trickle":
            scene.trickle()
        else:
            scene.restore_with(f'sleep {5.5 if slowness == "latency" else 1}; cp {scene.archive}/"$1" "$2"')
        if slowness == "after-recovery":  # the search then asks for each timeline that the lost majority may have used
            for node in (cluster["n3"], survivor):
                node.lose_host()
            run(survivor, "raft", "recover", "--dead", "n1", "--dead", "n3", "--allow-data-loss", "--yes")
            survivor.start()
            cluster.wait_until(lambda: survivor.command(*FORCE, "--dry-run").returncode == 0, LIMIT_S, "it is back")
        survivor.command(*FORCE, "--yes", "--cluster", NAME, "--no-wait")
        cluster.wait_until(survivor.writable, 3 * LIMIT_S, "it is promoted", pause_s=1.0)
        assert survivor.order("SELECT count(*) FROM kept") == [(SYNCHRONOUS_ROWS + LATER_ROWS,)]
