"""Describe the present moment for an operator, with the statements if the requester may see them."""

from contextlib import closing

from appliance.features.activity import sql
from appliance.features.activity.rules.locks import blocker_trees
from appliance.features.activity.rules.sample import Sample
from appliance.features.activity.rules.summary import Group, Period, Process, Summary, blocker_rows, group_key
from appliance.features.activity.sampler import BUSY_PAUSE_S, Sampler
from appliance.frozen import replace
from appliance.postgres.client.monitor import Monitor


def present_summary(
    member: str, monitor: Monitor, major: int, sampler: Sampler, router_waiters: int, *, statements: bool
) -> Summary:
    """Use and close `monitor`. The load is averaged with the last samples. Raises PostgresError."""
    examples = dict[Group, int]()
    texts = dict[int, str]()
    by_query = dict[tuple[str, str], str]()
    with closing(monitor):
        sample = sql.read_sample(monitor, major, totals=True)
        recent = (*sampler.recent, (sample, BUSY_PAUSE_S))
        period = Period(member, sample.unix_s - sum(seconds for _, seconds in recent))
        for each, seconds in recent:
            period.add(each, seconds, (), router_waiters)
        summary = period.summary(sample, sampler.transactions.rates)
        trees = blocker_trees(sample)
        if statements:
            by_query = sql.read_examples(monitor, {int(each.query_id) for each in summary.groups if each.query_id})
            examples = _examples(sample, summary.groups)
            pids = {*examples.values(), *(_key(each) for each in summary.oldest)}
            texts = sql.read_statements(monitor, pids | {each.session.pid for tree in trees for each in tree.branches})
    # The lookup of names may need the same, last, connection slot.
    summary = replace(summary, blockers=blocker_rows(sample, trees, sampler.names.of(trees, 0.0)))
    if not statements:
        return summary

    def with_text(process: Process) -> Process:
        return replace(process, statement=texts.get(_key(process), ""))

    def with_example(group: Group) -> Group:
        if group.query_id:
            return replace(group, statement=by_query.get((group.database, group.query_id), ""))
        return replace(group, statement=texts.get(examples.get(group, 0), ""))

    return replace(
        summary,
        groups=tuple(map(with_example, summary.groups)),
        blockers=tuple(replace(each, process=with_text(each.process)) for each in summary.blockers),
        oldest=tuple(map(with_text, summary.oldest)),
    )


def _key(process: Process) -> int:
    return process.pid or -process.xid


def _examples(sample: Sample, groups: tuple[Group, ...]) -> dict[Group, int]:
    """Find a session that belongs to each group without a query ID."""
    by_group = {group_key(each): each.pid for each in sample.sessions if each.is_load and not each.query_id}
    examples = {}
    for group in groups:
        key = (group.wait, group.database, group.role, group.application, group.query_id)
        if pid := by_group.get(key):
            examples[group] = pid
    return examples
