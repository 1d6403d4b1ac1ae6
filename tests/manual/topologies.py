"""Write docs/reference/topologies.md from the requests' own checks: `python -m tests.manual.topologies`."""

from pathlib import Path

from appliance.cluster.apply import apply
from appliance.cluster.joint.commands import BeginJoint
from appliance.cluster.state import FORMAT
from appliance.frozen import replace
from appliance.ha.leader.operations import spec_of
from appliance.ha.model.linked.link_messages import JOINT
from appliance.ha.model.linked.links import LinkSeen
from tests.unit.cluster import citus, sites, standbys
from tests.unit.cluster.backups import enabled
from tests.unit.ha.test_conflicts import CASES, healthy

PAGE = Path(__file__).parents[2] / "docs/reference/topologies.md"
TOPOLOGIES = {
    "One cluster": standbys.writable,
    "Primary site": sites.linked,
    "Standby site": sites.following,
    "Citus coordinator": citus.coordinator,
    "Citus worker": citus.worker,
    "Standby cluster": standbys.following,
}
REQUESTS = {
    "`switchover`": CASES["switchover"][0],
    "`restart`": CASES["restart"][0],
    "`verify`": CASES["verify"][0],
    "`backup now`": CASES["backup"][0],
    "`backup drill`": CASES["drill"][0],
    "`backup find`": CASES["FindRequest"][0],
    "`backup open`": CASES["OpenRequest"][0],
    "`backup extract`": CASES["ExtractRequest"][0],
    "`restore`": CASES["restore"][0],
    "`slots drop`": CASES["drop slot"][0],
    "`upgrade postgres`": CASES["upgrade"][0],
    "`upgrade postgres --keep-current`": replace(CASES["upgrade"][0], keep_current=True),
    "`link invite` (a second site)": CASES["invite"][0],
}
_INTRODUCTION = """# Features by topology

This table shows where each command is accepted. It is generated from the checks of the requests. *All clusters* means
that the command also covers the linked ones. A refusal has its [reason code](refusals.md), and its message names the
way out.

[Logical slots](../explanation/logical-slots.md) continue in a linked site. Each Citus group keeps its own, and a
standby cluster without a link keeps none.
"""


def outcome(request, topology):
    """Return the failed check or None, and whether the request covers other clusters."""
    present = replace(topology(), format=FORMAT)
    if present.standby is None or present.site is not None:  # a standby cluster has neither backups nor slots
        document = {**present.config.document, "backup": {"enabled": True}}
        present = replace(
            enabled(present),
            config=replace(present.config, document=document),
            logical_slots=(CASES["drop slot"][1] if request.kind == "drop_slot" else present).logical_slots,
        )
    context, spec = healthy(present), spec_of(request.kind)
    links = {name: LinkSeen(link.card, True, capabilities=(JOINT,)) for name, link in present.links.items()}
    context = replace(context, linked=replace(context.linked, links=links))
    if (failed := spec.refused_by(spec.admit(request, context))) is not None:
        return failed, False
    command = spec.to_command(request, context)
    assert apply(present, command).refused is None, "a refusal must come at admission"
    return None, isinstance(command, BeginJoint)


def page():
    rows = [("Command", *TOPOLOGIES), ("---",) * (1 + len(TOPOLOGIES))]
    for name, request in REQUESTS.items():
        outcomes = (outcome(request, topology) for topology in TOPOLOGIES.values())
        rows.append(
            (name, *(f"No: `{no.code}`" if no else "All clusters" if joint else "Yes" for no, joint in outcomes))
        )
    return "\n".join((_INTRODUCTION, *(f"| {' | '.join(row)} |" for row in rows), ""))


if __name__ == "__main__":
    PAGE.write_text(page())
