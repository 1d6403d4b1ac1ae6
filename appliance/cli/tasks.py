"""The everyday tasks and their command lines. `--help` lists them, and a guessed command name leads to them."""

from collections.abc import Sequence

from appliance.cli.term.exits import Code, CommandError
from appliance.frozen import frozen


@frozen
class Task:
    title: str
    examples: Sequence[str]
    """Command lines without `appliance`. `appliance --help` shows only those before an empty one."""
    guesses: str
    """Commands and options that do not exist, separated by commas. A plural also matches its singular."""


TASKS = (
    Task(
        "Create a user and a database",
        (
            "config set roles.shop.password=generated databases.shop.owner=shop",
            "",
            "config get roles",
            "config get databases",
            "psql -c '\\du' -c '\\l'",
        ),
        "role, user, database, db, createdb, createuser, createrole, create, adduser, useradd, schema, grant, dropdb,"
        " dropuser",
    ),
    Task(
        "Connect",
        ("psql --user shop -c 'SELECT 1'", "dsn --user shop", "", "psql -d shop --superuser"),
        "connect, connection, connection-string, conninfo, url, uri, sql, shell, console, login, exec",
    ),
    Task(
        "Change a PostgreSQL parameter",
        (
            "config set postgresql.parameters.work_mem=64MB",
            "",
            "restart --pending --rolling",
            "psql -c 'SHOW work_mem'",
        ),
        "parameter, param, setting, set, get, show, guc, alter, configure, config list, config update, config add",
    ),
    Task(
        "Add an extension",
        ("config set 'databases.shop.extensions=[pg_trgm]'", "", "psql -d shop -c '\\dx'"),
        "extension, ext, plugin",
    ),
    Task(
        "Make another member the primary",
        ("switchover n2", "", "switchover --dry-run"),
        "switch, promote, demote, primary, leader, stepdown, handover",
    ),
    Task(
        "Take a backup",
        ("backup now", "", "backup list"),
        "backups, dump, snapshot, basebackup, backup create, backup take, backup run, backup start, backup new,"
        " backup full, backup status, backup info, backup show, backup ls",
    ),
    Task(
        "Get a dropped table back: find the drop, and pass its target",
        (
            "backup find",
            "backup extract --to-lsn 0/8049640 --timeline 1 --dbname shop --table orders --file orders.dump",
            (
                "(unset PGSERVICE PGHOSTADDR; set -a; e=$(appliance dsn --user shop -f env) &&\n"
                '    eval "$e" && pg_restore --single-transaction -d shop orders.dump)'
            ),
            "",
            "backup extract --to-lsn 0/8049640 --timeline 1 --dbname shop --into shop_before",
        ),
        "recover, recovery, undo, undrop, undelete, pitr, table, extract, backup restore, backup recover,"
        " restore --table, restore -t, restore --dbname, restore --database, restore -d",
    ),
    Task(
        "Read from a replica, or add one",
        ("dsn --user shop --role ro", "members add n4 --role learner", "", "psql --role ro"),
        "replica, standby, read-replica, add-replica, readonly, read-only, follower, secondary, scale, add, clone",
    ),
    Task(
        "Find the slowest queries",
        ("activity --since 1h",),
        "slow, slowest, slow-query, slowlog, queries, statement, stat, performance, perf, pg-stat-statement,"
        " activity slow, activity slowest, activity queries, activity top, activity history",
    ),
    Task(
        "Find out why the application hangs, and end the blocker",
        ("activity", "activity terminate 12345", "", "activity cancel 12345"),
        "lock, session, blocker, blocking, blocked, hang, wait, deadlock, ps, process, processlist, kill, terminate,"
        " cancel, pg-stat-activity, activity lock, activity session, activity kill, activity list, activity show",
    ),
    Task(
        "Change a user's password",
        ("passwords rotate --user shop", "", "dsn --user shop"),
        "password, passwd, rotate, credential, secret, passwords set, passwords change, passwords reset,"
        " passwords show",
    ),
    Task(
        "See who changed what",
        ("config history", "audit --since 24h", "", "config diff"),
        "who, change, changelog, blame, diff, config log",
    ),
)


def overview() -> list[str]:
    lines = []
    for task in TASKS:
        first = task.examples[: task.examples.index("")] if "" in task.examples else task.examples
        lines += _described(task, first)
    return lines


def examples_of(command: str) -> list[str]:
    """Return the tasks' examples that run this command, such as `config set`, or a command below it."""
    lines = []
    for task in TASKS:
        if examples := [each for each in task.examples if f"{each} ".startswith(f"{command} ")]:
            lines += _described(task, examples)
    return lines


def command_line(example: str) -> str:
    return example if example.startswith("(") else f"appliance {example}"


def _described(task: Task, examples: Sequence[str]) -> list[str]:
    # A shell continues a line after a backslash, so a long example can still be pasted.
    folded = (command_line(each).replace(" --dbname shop ", " \\\n    --dbname shop ") for each in examples)
    return [f"# {task.title}", *(line for each in folded for line in each.split("\n"))]


def refuse_guess(words: Sequence[str]) -> None:
    """Fail with exit code 2 and the right commands, if these words of an unknown command name a task."""
    guess = " ".join(words)
    forms = _singulars(guess.lower().replace("_", "-"))
    if len(words) == 1:  # such as create-user, or list-extensions
        forms += _singulars(forms[0].rpartition("-")[2])
    for form in forms:
        for task in TASKS:
            if form in task.guesses.split(", "):
                lines = _quoted(task.examples)
                raise CommandError(Code.USAGE, f"no such command {guess!r}. {task.title}, for example:", lines)


def after_usage_error(command: str, unknown_option: str) -> list[str]:
    """Return the task that an unknown option belongs to, or else the tasks that use the command."""
    found = [task for task in TASKS if f"{command} {unknown_option}" in task.guesses.split(", ")]
    if not found and " " in command:  # a top-level command such as psql serves too many tasks
        found = [task for task in TASKS if any(f"{each} ".startswith(f"{command} ") for each in task.examples)]
    if len(found) != 1:
        return []
    return [f"{found[0].title}, for example:", *_quoted(found[0].examples)]


def _quoted(examples: Sequence[str]) -> list[str]:
    return [f"  `{command_line(each)}`" for each in examples if each]


def _singulars(word: str) -> list[str]:
    return [word, word.removesuffix("s"), word.removesuffix("es"), word.removesuffix("ies") + "y"]
