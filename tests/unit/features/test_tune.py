"""The formulas, the limits of cgroups, and the proposal for a cluster."""

import random
from dataclasses import replace

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.commands import SetConfig
from appliance.cluster.config import merged, read_policy
from appliance.config.model import NodeConfig
from appliance.features.backup.recovery.page_images import expanded
from appliance.features.tune import host
from appliance.features.tune.rules.formulas import Host, derive
from appliance.features.tune.rules.proposal import Setting, Survey, propose, read_survey
from tests.unit.api.building import published

LARGE = Host(64 << 10, 16, 3 << 20, 900 << 10, major=17, has_lz4=True)
STATE = published().state


def tuned(document, *surveys):
    return merged(document, propose(STATE, document, {f"pg{n}": each for n, each in enumerate(surveys)}).patch)


@pytest.mark.parametrize(
    ("other", "name", "text"),
    [
        ({}, "shared_buffers", "16GB"),
        ({}, "max_wal_size", "64GB"),
        ({"memory_mb": 15_900}, "max_locks_per_transaction", "1024"),
        ({"major": 19}, "max_locks_per_transaction", "2048"),
        ({"instances": 4}, "shared_buffers", "4GB"),
        ({"instances": 4, "memory_limit_mb": 32 << 10}, "shared_buffers", "8GB"),
        ({"cores": 1, "instances": 2}, "max_parallel_workers_per_gather", "0"),
        ({"wal_room_mb": 9 << 10}, "max_wal_size", "2GB"),
        ({"wal_disk_mb": 20 << 10, "segment_mb": 1024}, "max_wal_size", "6GB"),
        ({"has_lz4": False}, "wal_compression", "off"),
    ],
)
def test_the_smallest_host_decides(other, name, text):
    assert derive([LARGE, replace(LARGE, **other)])[name].text == text


@pytest.mark.parametrize(
    ("groups", "files", "memory_mb"),
    [
        ("0::/", {"memory.max": 512 << 20, "cpu.max": "50000 100000"}, 256),
        ("0::/a.slice/appliance.service", {"a.slice/memory.max": 512 << 20, "a.slice/memory.high": "max"}, 256),
        ("0::/appliance@x.service", {"appliance@x.service/memory.high": 512 << 20, "cpu.max": "max 100000"}, 512),
        ("4:memory:/docker/a:b", {"memory/memory.limit_in_bytes": 512 << 20}, 256),
    ],
)
def test_a_cgroup_limit_is_shared_unless_it_is_on_the_nodes_unit(tmp_path, monkeypatch, groups, files, memory_mb):
    for name, content in {"proc/self/cgroup": groups, **{f"sys/fs/cgroup/{n}": v for n, v in files.items()}}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{content}\n")
    monkeypatch.setattr(host, "installed", lambda: ["default", "x"])
    monkeypatch.setattr("os.sched_getaffinity", lambda _: range(8))
    config = NodeConfig.read({"name": "pg1", "cluster": "c", "members": {"pg1": "a:1"}, "state_dir": str(tmp_path)})
    found = host.measure(config, STATE, tmp_path)
    assert (found.own_memory_mb, found.own_cores) == (memory_mb, 1 if groups == "0::/" else 4)


@pytest.mark.parametrize(
    "cores", [{"proc/cpuinfo": "processor\t: 0\n" * 3}, {"sys/devices/system/cpu/online": "0-1,5"}]
)
def test_a_container_is_tuned_for_what_lxcfs_shows(tmp_path, monkeypatch, cores):
    files = {"proc/meminfo": "MemTotal:         524288 kB", "proc/self/cgroup": "0::/", **cores}
    for name, content in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{content}\n")
    monkeypatch.setattr("os.sched_getaffinity", lambda _: range(64))
    config = NodeConfig.read({"name": "pg1", "cluster": "c", "members": {"pg1": "a:1"}, "state_dir": str(tmp_path)})
    found = host.measure(config, STATE, tmp_path)
    assert (found.memory_mb, found.cores) == (512, 3)


def test_tuning_again_replaces_only_tuned_values():
    first = tuned({"postgresql": {"parameters": {"WORK_MEM": "7MB"}}}, Survey(replace(LARGE, memory_mb=4096)))
    parameters = read_policy(tuned(first, Survey(LARGE))).parameters
    assert (parameters["shared_buffers"], parameters["WORK_MEM"], parameters.get("work_mem")) == ("16GB", "7MB", None)


def test_a_limit_that_standbys_need_is_not_lowered():
    document = tuned({}, Survey(LARGE, settings={"max_worker_processes": Setting("50", 50)}))
    assert read_policy(document).parameters["max_worker_processes"] == "50"


def test_autovacuum_keeps_the_cost_limit_that_it_inherits_from_the_operator():
    in_cluster = tuned({"postgresql": {"parameters": {"vacuum_cost_limit": 5000}}}, Survey(LARGE))
    in_file = tuned({}, Survey(LARGE, settings={"vacuum_cost_limit": Setting("5000", 5000, "postgresql.conf")}))
    for document in (in_cluster, in_file):
        assert read_policy(document).parameters["autovacuum_vacuum_cost_limit"] == "-1"


def test_an_unknown_member_prevents_any_change():
    assert tuned({}, Survey(LARGE), read_survey(TimeoutError())) == {}


def test_older_members_never_get_the_new_section():
    command = SetConfig(STATE.config.version, tuned({}, Survey(LARGE)))
    assert not apply(STATE, command).refused
    assert "needs state format 4" in apply(replace(STATE, format=3), command).refused


@pytest.mark.parametrize(("buffers", "reported"), [(128, True), (8 << 10, False), (48 << 10, True)])
def test_only_settings_that_are_far_off_are_reported(buffers, reported):
    survey = Survey(LARGE, settings={"shared_buffers": Setting("", buffers)})
    assert [each.code for each in propose(STATE, {}, {"pg1": survey}).advice] == ["tune.far_off"] * reported


def test_a_malformed_compressed_record_keeps_its_header():
    draw = random.Random(1)
    for _ in range(1000):
        head = bytes(24) + bytes([0, 0x10, 0, 0, draw.randrange(60), 0, 0, 0, 8])
        assert expanded(head + draw.randbytes(draw.randrange(99))).startswith(head)


def test_ending_the_queries_of_direct_clients_is_only_proposed():
    name = "client_connection_check_interval"
    tuning = propose(STATE, {}, {"pg1": Survey(LARGE)})
    assert [each.name for each in tuning.optional] == [name]
    assert name not in tuning.patch["postgresql"]["parameters_tuned"]
    assert not propose(STATE, {"postgresql": {"parameters": {name: 0}}}, {"pg1": Survey(LARGE)}).optional
    in_file = Survey(LARGE, settings={name: Setting("0", file="postgresql.conf")})
    assert not propose(STATE, {}, {"pg1": in_file}).optional
