"""The groups in the text of `appliance status` and `appliance citus status`."""

from collections.abc import Iterator

from appliance.cli.client.api import Document
from appliance.cli.term.output import Table
from appliance.ha.model.linked.citus import JOB_ENDED


def group_table(citus: Document) -> Table:
    rows = [
        [
            str(group["group"]),
            group["name"],
            group["health"],
            group["primary"] or "-",
            group["secondary"] or "-",
            str(group["epoch"] or "-"),
            "-" if group["link"] == "none" else group["link"],
            group["removal"] or group["registration"],
            "unknown" if group["shards"] is None else str(group["shards"]),
            {None: "unknown", 0: "-"}.get(group["oldest_prepared_s"], f"{group['oldest_prepared_s']} s"),
        ]
        for group in citus["groups"]
    ]
    return Table(
        ["GROUP", "NAME", "HEALTH", "PRIMARY", "SECONDARY", "EPOCH", "LINK", "ROWS", "SHARDS", "PREPARED"], rows
    )


def citus_lines(view: Document) -> Iterator[str]:
    citus = view["citus"]
    for group in citus["groups"] if citus else ():
        members = (f"{member['name']} {member['role']}" for member in group["members"])
        shards = f"{group['shards']} shards" if group["shards"] else ""
        application = group["application_health"]
        parts = (
            f"group {group['group']} {group['name']}",
            group["health"],
            f"application {application}" if application in {"degraded", "critical"} else "",
            ", ".join(members),
            shards,
            group["removal"],
        )
        yield " · ".join(filter(None, parts))
    yield from (job_line(job) for job in (citus["jobs"] if citus else ()) if job["state"] not in JOB_ENDED)


def job_line(job: Document) -> str:
    error = f"; last error: {job['error']}" if job["error"] else ""
    return f"rebalance of {job['database']}: {job['state']}, {job['done']} of {job['tasks']} steps done{error}"
