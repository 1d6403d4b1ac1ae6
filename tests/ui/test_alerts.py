"""Prometheus evaluates the alert rules on the pages that three nodes export. One cause pages once."""

from collections import Counter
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
            value = replace(value, report=report, observation=replace(value.observation, health=report.health))
        yield metrics(value, TAKEN_S)


def with_stuck_node(stuck):
    return (metrics(published(me), TAKEN_S + 600 * (me == stuck)) for me in NAMES)


def alert(code, *, critical=False):
    return (Alert(code, "", "", critical),)


CASES = {
    "healthy": (pages("pg1", load=Load()), []),
    "lock queue": (
        pages("pg1", load=Load(alerts=(QUEUE, FAILING)), alerts=(FULL,)),
        ["ApplicationCritical", "ApplicationHangs", "ApplicationHangs"],
    ),
    "short queue": (pages("pg1", load=Load(alerts=alert("locks.queue"))), ["ApplicationHangs"]),
    "old transaction": (pages("pg1", load=Load(alerts=(OLD,))), ["ApplicationDegraded"]),
    "sequence below its threshold": (pages("pg1", load=Load(sequence_used=0.8)), []),
    "sequence above it": (pages("pg1", load=Load(alerts=alert("sequence.near_limit"))), ["SequenceNearLimit"]),
    "blocked commits": (
        pages("pg1", load=Load(alerts=(QUEUE,)), alerts=alert("sync.checkpoint", critical=True)),
        ["Critical", "ApplicationHangs"],
    ),
    "two causes": (
        pages("pg1", load=Load(alerts=(QUEUE,)), alerts=alert("certificate.expired", critical=True)),
        ["Critical", "CertificateExpires", "ApplicationCritical", "ApplicationHangs"],
    ),
    "unfit primary": (pages("pg1", health=UNUSABLE), ["Critical", "MemberUnfit"]),
    "unfit standby": (pages("pg2", health=UNUSABLE), ["MemberUnfit"]),
    "warning without a rule": (pages("pg2", alerts=alert("config.ignored")), ["Degraded"]),
    "warning with a rule": (pages("pg1", alerts=alert("archive.failing")), ["ArchiveLags"]),
    "isolated standby": (with_stuck_node("pg3"), ["NodeWithoutQuorum"]),
    "no primary": (with_stuck_node("pg1"), ["NoPrimary", "NodeWithoutQuorum"]),
    "late standby": (pages("pg2", alerts=alert("member.lagging")), ["StandbyReceivesLate"]),
    "stalled standby": (pages("pg2", alerts=alert("storage.stalled")), ["DiskStalls"]),
    "stalled primary": (pages("pg1", alerts=alert("storage.stalled", critical=True)), ["DiskStalls"]),
    "full primary": (pages("pg1", alerts=alert("storage.full", critical=True)), ["Critical", "DiskFillsUp"]),
    "exhausted sequence": (
        pages("pg1", load=Load(alerts=alert("sequence.exhausted", critical=True))),
        ["ApplicationCritical", "SequenceNearLimit"],
    ),
    "expired certificate": (
        pages("pg2", alerts=alert("certificate.unusable", critical=True)),
        ["Critical", "CertificateExpires"],
    ),
}


def series_of(exported):
    samples = [line.rpartition(" ") for page in exported for line in page.splitlines() if not line.startswith("#")]
    return {name: f"{value}+0x70" for name, _, value in samples}


def expect(series, expected, directory, selector="", at="65m"):
    check = {
        "expr": f'count by (alertname) (ALERTS{{alertstate="firing",{selector}}})',
        "eval_time": at,
        "exp_samples": [
            {"labels": f'{{alertname="Appliance{name}"}}', "value": count} for name, count in Counter(expected).items()
        ],
    }
    inputs = [{"series": name, "values": values} for name, values in series.items()]
    test = {"interval": "1m", "input_series": inputs, "promql_expr_test": [check]}
    file = directory / "test.yml"
    file.write_text(yaml.safe_dump({"rule_files": [str(MONITORING / "alerts.yml")], "tests": [test]}))

    assert "SUCCESS" in call(_prometheus() / "usr/bin/promtool", "test", "rules", file)


@pytest.mark.parametrize("case", CASES)
def test_a_cause_raises_its_alert_once(case, tmp_path):
    exported, expected = CASES[case]
    expect(series_of(exported), expected, tmp_path)


@pytest.mark.parametrize(
    ("code", "expected"),
    [("storage.stalled", "DiskStalls"), ("storage.filling", "DiskFillsUp"), ("certificate.due", "CertificateExpires")],
)
def test_an_alert_about_a_host_can_be_silenced_by_its_name(code, expected, tmp_path):
    expect(series_of(pages("pg2", alerts=alert(code))), [expected], tmp_path, 'name="pg2"')


def test_a_stopped_standby_that_falls_far_behind_lags(tmp_path):
    series = series_of(pages("pg2", alerts=alert("member.down")))
    series = {name: values for name, values in series.items() if "member_lag_seconds" not in name}
    series |= {name: "1e9+0x70" for name in series if "member_lag_bytes" in name and 'member="pg2"' in name}
    expect(series, ["Degraded", "StandbyLags"], tmp_path)


@pytest.mark.parametrize(
    ("member", "at", "expected"),
    [
        ("pg1", "11m", ["DamagedPages"]),
        ("pg1", "65m", ["DamagedPages"]),
        ("pg2", "13m", []),
        ("pg2", "15m", ["DamagedPages"]),
    ],
)
def test_damage_pages_after_a_minute_on_the_primary_and_after_five_on_a_standby(member, at, expected, tmp_path):
    before = series_of(pages(member))
    after = series_of(pages(member, health=Health(faults=(Fault("data.damaged", "orders", "", ""),))))
    (count,) = (name for name in after if name.startswith("appliance_damaged_pages{") and f'"{member}"' in name)
    after[count] = "3+0x70"
    series = {name: f"{before.get(name, '_').partition('+')[0]} " * 10 + values for name, values in after.items()}
    expect(series, expected, tmp_path, 'severity="critical"', at)


def test_brief_losses_of_the_primary_do_not_hide_a_crash_loop(tmp_path):
    series = series_of(pages("pg1", alerts=alert("primary.crash_loop")))
    (primary,) = (name for name in series if name.startswith("appliance_primary{") and '"pg1"' in name)
    series[primary] = " ".join(["1 1 1 0"] * 18)
    expect(series, ["Degraded"], tmp_path)


@pytest.mark.parametrize(("critical", "expected"), [(True, "Critical"), (False, "Degraded")])
def test_nodes_that_export_no_findings_raise_the_general_alerts(critical, expected, tmp_path):
    series = series_of(pages("pg1", alerts=alert("sync.overridden", critical=critical)))
    before_0_5_0 = {name: values for name, values in series.items() if "finding{" not in name}
    expect(before_0_5_0, [expected], tmp_path)
