"""Steps of the tests of recovery beside production."""

import json

from tests.harness import backups


def document(node, *words):
    done = node.command(*words, "-o", "json", limit_s=2 * backups.LIMIT_S)
    assert done.returncode == 0, done
    return json.loads(done.stdout)


def target_before(node, action, table):
    """Copy the target from the table that `backup find` prints."""
    lines = backups.run(node, "backup", "find").splitlines()
    return [line for line in lines if f" {action} " in line and f" public.{table} " in line][-1].split()[-4:]


def await_clean(cluster):
    def clean():
        names = ("data.open*", "data.drill*", "data.outputs", "backup/open")
        assert not [path for node in cluster for name in names for path in node.directory.glob(name)]
        assert not cluster.primary().order("SELECT datname FROM pg_database WHERE datname ~ '^appliance_extract'")
        return not backups.backups(cluster.primary())["artifacts"]

    cluster.wait_until(clean, 30, "no copy, file or database is left", 0.2)
