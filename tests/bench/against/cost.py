"""The cost of hosts under writes and health checks. Patroni has its default timings, with which it uses least."""

from tests.bench.against.systems import Appliance, Patroni
from tests.bench.cost import CPU_ROWS, MEMORY, cpu_by_row, memory_mib, run_command
from tests.bench.result import ratio

CPU_LIMIT = 1.5


def host_cost(runs):
    with Appliance() as ours, Patroni(timings={}) as theirs:
        systems = ours, theirs
        for system in systems:
            system.form()
        for system in systems:
            system.settle()
        for row, used in cpu_by_row(systems, runs).items():
            yield ratio(row, CPU_ROWS[row], *used, None if row.endswith("postgres") else CPU_LIMIT, unit="s/min")
        run_command(ours)
        yield ratio("cost-memory", MEMORY, *map(memory_mib, systems), unit="MiB")
