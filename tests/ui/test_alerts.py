"""Prometheus evaluates the alert rules on the pages that three nodes export. One cause raises one alert."""

from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
import yaml

from appliance.api.metrics import metrics
from appliance.ha.model.health import Fault, Health
from appliance.ha.model.load import Load
from appliance.ha.model.observation import Alert
from appliance.ha.model.reports import ReportSeen
from tests.suite.debian import cached, call
from tests.unit.api.building import NAMES, TAKEN_S, published
from tests.unit.api.test_monitoring import MONITORING
from tests.unit.status.test_verdicts import FAILING, OLD, QUEUE

FULL = Alert("connections.full", "", "", critical=True)
UNUSABLE = Health(faults=(Fault("database.unusable", "shop", "", "", critical=True),))


@cached
def _prometheus(directory: Path) -> None:
    with TemporaryDirectory() as downloads:
        call("apt-get", "download", "prometheus", cwd=downloads)
        call("dpkg", "-x", next(Path(downloads).glob("*.deb")), directory)


def pages(member, **changes):
    """Return each node's metrics, after a change of one member's report."""
    for me in NAMES:
        value = published(me)
        report = replace(value.reports[member].report, **changes)
        value = replace(value, reports={**value.reports, member: ReportSeen(report, 0.3)})
        if me == member:
            value = replace(value, report=report, seen=replace(value.seen, health=report.health))
        yield metrics(value, TAKEN_S)


def with_stuck_node(stuck):
    return (metrics(published(me), TAKEN_S + 600 * (me == stuck)) for me in NAMES)


def alert(code, *, critical=False):
    return (Alert(code, "", "", critical),)


CASES = {
    "healthy": (pages("pg1", load=Load()), []),
    "lock queue": (pages("pg1", load=Load(alerts=(QUEUE, FAILING)), alerts=(FULL,)), ["ApplicationCritical"]),
    "short queue": (pages("pg1", load=Load(alerts=alert("locks.queue"))), ["ApplicationHangs"]),
    "old transaction": (pages("pg1", load=Load(alerts=(OLD,))), ["ApplicationDegraded"]),
    "sequence below its threshold": (pages("pg1", load=Load(sequence_used=0.8)), []),
    "sequence above it": (pages("pg1", load=Load(alerts=alert("sequence.near_limit"))), ["SequenceNearLimit"]),
    "blocked commits": (
        pages("pg1", load=Load(alerts=(QUEUE,)), alerts=alert("sync.checkpoint", critical=True)),
        ["Critical"],
    ),
    "two causes": (
        pages("pg1", load=Load(alerts=(QUEUE,)), alerts=alert("certificate.expired", critical=True)),
        ["Critical", "ApplicationCritical"],
    ),
    "unfit primary": (pages("pg1", health=UNUSABLE), ["Critical"]),
    "unfit standby": (pages("pg2", health=UNUSABLE), ["MemberUnfit"]),
    "warning without a rule": (pages("pg2", alerts=alert("config.ignored")), ["Degraded"]),
    "warning with a rule": (pages("pg1", alerts=alert("archive.failing")), ["ArchiveLags"]),
    "isolated standby": (with_stuck_node("pg3"), ["NodeWithoutQuorum"]),
    "no primary": (with_stuck_node("pg1"), ["NoPrimary", "NodeWithoutQuorum"]),
}


@pytest.mark.parametrize("case", CASES)
def test_a_cause_raises_its_alert_once(case, tmp_path):
    exported, expected = CASES[case]
    samples = [line.rpartition(" ") for page in exported for line in page.splitlines() if not line.startswith("#")]
    check = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": "20m",
        "exp_samples": [{"labels": f'{{alertname="Appliance{name}"}}', "value": 1} for name in expected],
    }
    series = [{"series": name, "values": f"{value}+0x30"} for name, _, value in samples]
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [check]}
    file = tmp_path / "test.yml"
    file.write_text(yaml.safe_dump({"rule_files": [str(MONITORING / "alerts.yml")], "tests": [test]}))

    assert "SUCCESS" in call(_prometheus() / "usr/bin/promtool", "test", "rules", file)
