"""The stages of the test suite and the areas of the product.

Every test file belongs to exactly one stage, which says how it runs, and to at least one area, which says what it is
about. See docs/internals/testing.md.
"""

from dataclasses import dataclass, replace
from pathlib import PurePath

OPT_OUT = "not slow"
"""Cheap tests are in the gate unless they are marked `slow`."""
OPT_IN = "gate"
"""Tests that start a cluster are in the gate only if they are marked `gate`."""
SMOKE = "smoke"
"""The gate's clusters that `./dev test` runs: a failover, a switchover and a restore."""


@dataclass(frozen=True, slots=True)
class Stage:
    """One run of pytest. Paths are relative to tests/."""

    name: str
    about: str
    paths: tuple[str, ...]
    gate: str | None
    """Marker expression that selects its part of the gate; None if it has none."""
    without: tuple[str, ...] = ()
    options: tuple[str, ...] = ("-n", "2", "--dist", "worksteal")
    every_major: bool = False
    """Outside the gate it needs every supported PostgreSQL major version."""
    needs_citus: bool = False
    needs_lab: bool = False
    hypothesis: bool = False
    """Outside the gate its property tests get a random seed."""
    background: int | None = None
    """For a stage that does not depend on real time: the gate runs it with this `-n`, on otherwise idle CPU time."""
    quick: str | None = None
    """Marker expression that selects the part of its gate that `./dev test` runs."""

    @property
    def workers(self) -> int:
        return int(self.options[self.options.index("-n") + 1]) or 1

    @property
    def extended(self) -> str | None:
        """Marker expression for the rest of its gate, which `./dev test extended` runs."""
        if self.quick is None:
            return self.gate
        return None if self.quick == self.gate else f"({self.gate}) and not ({self.quick})"

    def holds(self, path: str) -> bool:
        return within(path, self.paths) and not within(path, self.without)

    def limited_to(self, paths: tuple[str, ...]) -> "Stage":
        """Return the stage with only the tests below `paths`; it may have no path left."""
        mine = (path for path in self.paths if within(path, paths))
        return replace(self, paths=tuple(dict.fromkeys((*mine, *filter(self.holds, paths)))))


def within(path: str, parents: tuple[str, ...]) -> bool:
    return any(PurePath(path).is_relative_to(parent) for parent in parents)


def _workers(count: int) -> tuple[str, ...]:
    """For tests that mostly wait."""
    return ("-n", str(count), "--dist", "worksteal")


_BY_FILE = ("-n", "2", "--dist", "loadfile", "--no-loadscope-reorder")
"""The tests of a file share a cluster."""
_BY_CLASS = ("-n", "2", "--dist", "loadscope")
_SERIAL = ("-n", "0")
_RULES = ("unit/cluster", "unit/ha", "unit/raft/consensus")
_OPERATIONS = ("nodes/test_killed_operations.py",)
_PLAYBOOKS = ("lab/test_files.py", "lab/test_monitoring_files.py", "lab/test_secrets.py", "lab/test_installs.py")
_CHAOS = ("nodes/test_load.py", "netns/test_chaos.py", "netns/test_history.py")

STAGES = (
    Stage(
        "unit",
        "unit tests, except those of `rules`",
        ("unit",),
        OPT_OUT,
        _RULES,
        _workers(3),
        hypothesis=True,
        quick=OPT_OUT,
    ),
    Stage(
        "rules",
        "unit tests of the cluster state, HA and consensus",
        _RULES,
        OPT_OUT,
        hypothesis=True,
        background=0,
        quick=OPT_OUT,
    ),
    Stage(
        "simulation",
        "simulated Raft groups and clusters, and the model",
        ("simulation", "model"),
        OPT_OUT,
        background=2,
    ),
    Stage("replicas", "real Raft replicas without PostgreSQL", ("raft",), OPT_OUT, options=_workers(4)),
    Stage(
        "servers",
        "real PostgreSQL and the guard, without node processes",
        ("postgres",),
        OPT_OUT,
        options=_workers(3),
        every_major=True,
    ),
    Stage(
        "nodes",
        "real clusters on loopback",
        ("nodes",),
        OPT_IN,
        _OPERATIONS + _CHAOS,
        _BY_FILE,
        every_major=True,
        quick=SMOKE,
    ),
    Stage("network", "partitions and virtual IPs in network namespaces", ("netns",), OPT_IN, _CHAOS, _BY_FILE),
    Stage(
        "compatibility",
        "upgrades from earlier releases, and the stable names",
        ("compatibility",),
        OPT_OUT,
        options=_BY_FILE,
    ),
    Stage("ui", "the status page in a browser, and `appliance top`", ("ui",), OPT_IN, options=_SERIAL),
    Stage("chaos", "random faults, and load on the API", _CHAOS, OPT_IN, options=_SERIAL),
    Stage("operations", "each operation with each crash in each phase", _OPERATIONS, OPT_IN, options=_SERIAL),
    Stage("sharding", "real Citus, from $APPLIANCE_TEST_CITUS", ("citus",), None, options=_SERIAL, needs_citus=True),
    Stage("real", "the data features on databases that others wrote", ("real",), None, options=_BY_CLASS),
    Stage("applications", "real frameworks through a router", ("applications",), None, options=_SERIAL),
    Stage("size", "real clusters whose checkpoints and recovery take minutes", ("size",), None, options=_workers(7)),
    Stage("outages", "real clusters with throttled disks and stuck clients", ("outages",), None, options=_SERIAL),
    Stage("btrfs", "real clusters on compressed Btrfs with snapshots", ("btrfs",), None, options=_SERIAL),
    Stage("image", "the router's image, built and run with buildah", ("image",), None, options=_SERIAL),
    Stage("newcomer", "README and the tutorials without root on Debian 13", ("newcomer",), None, options=_SERIAL),
    Stage("playbooks", "playbooks and Vagrantfile, without hosts", _PLAYBOOKS, OPT_OUT, background=0),
    Stage("lab", "playbooks and packages on hosts with systemd", ("lab",), None, _PLAYBOOKS, _SERIAL, needs_lab=True),
    Stage(
        "vagrant",
        "`vagrant up` on the lab's hosts and on emulated machines",
        ("vagrant",),
        None,
        options=_SERIAL,
        needs_lab=True,
    ),
)

FINAL = ("lab/test_production.py", "lab/test_last_release.py")
"""A release run always repeats these on the final sources."""

_SERVICES = "unit/features/services"
_LIFECYCLES = "simulation/features/test_lifecycles.py"

AREAS = {
    "raft": ("unit/raft", "raft", "simulation/raft", "netns/test_replicas.py", "nodes/test_raft_leadership.py"),
    "ha": (
        *("unit/ha", "unit/features", "unit/cluster", "unit/chaos"),
        *("simulation/cluster", "simulation/features", "simulation/slow", "simulation/outages"),
        *("model", "nodes", "netns", "compatibility"),
    ),
    "node": (
        *("unit/node", "unit/guard", "unit/config", "unit/input", "unit/features"),
        *("postgres/test_guard_adversity.py", "postgres/test_guard_postgres.py", "nodes", "netns/test_vip.py"),
    ),
    "postgres": ("unit/postgres", "postgres", "nodes/test_releases.py", "nodes/test_prewarm.py"),
    "integrity": ("unit/features/integrity", "model/test_page_repair.py", "nodes/integrity", _SERVICES),
    "backup": (
        *("unit/features/backup", "unit/cluster/test_backups.py", "unit/cluster/test_restore.py"),
        *("model/test_restore.py", "postgres/instance/test_extract.py", "nodes/backup", _SERVICES),
        *("postgres/instance/test_parallel_archive.py", "postgres/instance/test_archive_backlog.py"),
        *("postgres/test_large_repository.py", "model/test_archive_replay.py"),
    ),
    "adopt": (
        "unit/features/adopt",
        "unit/cluster/test_adoption.py",
        "model/test_adoption.py",
        "nodes/adopt",
        _SERVICES,
    ),
    "slots": (
        *("unit/features/slots", "unit/cluster/test_logical_slots.py", "model/test_delivery.py"),
        *("nodes/slots", "nodes/test_slots.py", "netns/test_consumers.py", _SERVICES),
        "netns/drivers/test_debezium.py",
    ),
    "owner-code": (
        *("unit/postgres/test_superuser_sessions.py", "postgres/instance/test_owner_code.py"),
        *("postgres/instance/test_private_server.py", "nodes/backup/test_owner_code.py"),
    ),
    "drivers": ("netns/drivers", "nodes/test_pooled_clients.py"),
    "router": (
        *("unit/features/router", "nodes/router", "netns/test_router.py", "netns/drivers/test_router.py"),
        *("postgres/instance/test_pooler.py", "postgres/instance/sessions", "unit/features/sessions"),
        *("compatibility/test_router.py", "nodes/test_pooled_clients.py"),
    ),
    "commit-wait": tuple(
        f"{each}/test_commit_wait.py" for each in ("model", "postgres/instance", "nodes", "netns/drivers")
    ),
    "upgrade": (
        "unit/features/upgrade",
        "model/test_upgrade.py",
        "model/test_joint.py",
        "model/test_keep_current.py",
        "nodes/sites/test_upgrade.py",
        "nodes/upgrade",
        _SERVICES,
        _LIFECYCLES,
        "compatibility/test_stuck_rollback.py",
        "compatibility/test_kept_current.py",
        "postgres/instance/test_upgrade_current.py",
    ),
    "health": (
        *("unit/ha/test_fitness.py", "unit/node/test_health.py", "model/test_fitness.py"),
        *("postgres/instance/test_health.py", "nodes/test_health.py"),
    ),
    "zones": ("unit/features/zones", "model/test_zones.py", "netns/test_zones.py", "netns/test_zone_failover.py"),
    "standby": ("unit/features/standby", "model/test_standby.py", "nodes/standby", _LIFECYCLES),
    "sites": (
        *("unit/features/sites", "model/test_sites.py", "nodes/sites", "ui/test_sites.py", _SERVICES, _LIFECYCLES),
        *("netns/test_site_switchover.py", "netns/test_site_promotion.py", "netns/test_site_failover.py"),
    ),
    "citus": (
        *("unit/features/citus", "unit/api/test_citus.py", "unit/cli/test_citus.py", "model/test_citus.py"),
        *("nodes/citus", "ui/test_citus.py", "citus", "postgres/instance/test_feature_jobs.py", _SERVICES),
        "postgres/instance/test_citus_locks.py",
    ),
    "access": (
        *("unit/cluster/test_access.py", "unit/ha/test_config_scope.py", "unit/node/tls", "unit/node/audit"),
        *("unit/api/http", "unit/api/test_scopes.py", "unit/features/withdrawals", "nodes/access", _SERVICES),
        *("postgres/instance/test_withdrawals.py", "postgres/instance/test_tuning_parameters.py"),
        *("postgres/instance/test_server_certificates.py",),
    ),
    "activity": (
        *("unit/features/activity", "postgres/instance/test_activity.py", "nodes/activity", "ui/test_activity.py"),
        "postgres/instance/test_failing_requests.py",
        _SERVICES,
    ),
    "declared": (
        "unit/features/declared",
        "postgres/instance/test_declared.py",
        "nodes/test_declared.py",
        "nodes/test_declared_drops.py",
        _SERVICES,
    ),
    "api": (
        *("unit/api", "unit/status", "compatibility/test_alert_names.py"),
        *("compatibility/test_stable_names.py", "nodes/test_check_patroni.py", "nodes/test_haproxy.py"),
        *("nodes/test_https.py", "nodes/test_daily_work.py", "nodes/test_load.py", "ui"),
    ),
    "cli": (
        *("unit/cli", "compatibility/test_stable_names.py", "nodes/test_demo.py", "nodes/test_tools.py"),
        *("ui/test_terminal.py", "unit/features/fleet", "nodes/test_fleet.py"),
        "postgres/instance/test_drill.py",
    ),
    "real": ("real",),
    "applications": ("applications",),
    "size": ("size",),
    "outages": ("outages",),
    "btrfs": ("btrfs",),
    "image": ("image",),
    "newcomer": ("newcomer",),
    "ansible": ("lab", "vagrant"),
    "packages": ("lab/test_packages.py", "lab/test_installs.py", "image"),
    "docs": (
        *("unit/docs", "unit/config/test_node_yml.py", "unit/cli/test_help.py"),
        *("nodes/test_tutorial.py", "nodes/test_plain_postgresql.py", "nodes/test_move_a_database.py"),
        "nodes/test_everyday_tasks.py",
    ),
    "harness": ("unit/harness", "unit/chaos"),
    "releases": ("postgres/instance", "nodes/test_releases.py"),
    "fast": ("unit", "simulation"),
}


def _feature(*names: str) -> tuple[str, ...]:
    return tuple(f"appliance/{parent}/{name}/" for name in names for parent in ("features", "cluster"))


AREA_SOURCES = {
    "raft": ("raft/",),
    "ha": ("appliance/ha/", "appliance/cluster/"),
    "node": ("appliance/node/", "appliance/guard/", "appliance/config/", "appliance/input/"),
    "postgres": ("appliance/postgres/", *_feature("prewarm")),
    **{name: _feature(name) for name in ("integrity", "slots", "zones", "standby", "declared")},
    "backup": _feature("backup", "archive_replay"),
    "router": (*_feature("router", "sessions"), "appliance/node/routing/"),
    "adopt": _feature("adopt", "adoption"),
    "access": (*_feature("withdrawals", "access"), "appliance/node/tls/", "appliance/node/audit/"),
    "activity": _feature("activity"),
    "drivers": ("appliance/node/routing/", *_feature("router", "sessions")),
    "commit-wait": _feature("commit_wait"),
    "upgrade": _feature("upgrade", "joint"),
    "health": ("appliance/node/health/",),
    "sites": _feature("link", "links", "sites"),
    "citus": _feature("citus"),
    "api": ("appliance/api/", "appliance/status/", *_feature("reload")),
    "cli": ("appliance/cli/", *_feature("fleet", "tune")),
    "real": _feature("backup", "upgrade", "integrity"),
    "applications": _feature("router", "sessions"),
    "size": ("appliance/ha/agent/", "appliance/node/instance/"),
    "outages": ("appliance/ha/agent/", "appliance/node/instance/"),
    "btrfs": ("appliance/postgres/", "appliance/node/instance/", "appliance/features/backup/jobs/"),
    "image": (".ci/image/", *_feature("router")),
    "newcomer": ("appliance/cli/", "appliance/lock/"),
    "ansible": ("ansible/", "vagrant/"),
    "packages": (".ci/deb/", ".ci/package", "appliance/lock/", "pyproject.toml"),
    "harness": ("tests/suite/", "tests/harness/", "tests/chaos/"),
}
"""After a change to these, a release run repeats all tests of the area."""
