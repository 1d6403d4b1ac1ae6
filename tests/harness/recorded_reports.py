"""A `sitecustomize` for node processes: the Raft leader appends each report that it receives to `reports.jsonl`."""

import sys
from pathlib import Path


def _record_reports():
    from appliance.node.leader.report_relay import ReportRelay
    from appliance.node.runtime.rpc import SendReport, encode

    add = ReportRelay.add

    def recording_add(relay, report, now_s):
        with Path(__file__).with_name("reports.jsonl").open("ab", buffering=0) as file:
            file.write(encode(SendReport(report)) + b"\n")
        add(relay, report, now_s)

    ReportRelay.add = recording_add


if "node" in sys.orig_argv:
    _record_reports()
