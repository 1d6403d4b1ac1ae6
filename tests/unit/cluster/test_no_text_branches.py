"""No module but `old_texts` branches on the appliance's own wording (docs/decisions/0075)."""

import ast
import re
from pathlib import Path

import pytest

import appliance

PACKAGE = Path(appliance.__file__).parent
SEARCHES = {"startswith", "endswith", "partition", "rpartition", "find", "search", "match", "fullmatch"}
PROSE_FIELDS = {"reason", "detail", "message", "lease_over", "doing", "because", "why", "problem", "killed", "gate"}
PATTERN = re.compile(r"[|(\[\\]")
PHRASE = re.compile(r"[a-z]{2} [a-z]{2}", re.IGNORECASE)
WORD = re.compile(r"[a-z]{3}", re.IGNORECASE)
EXCEPTIONS = {
    # Phrases of other programs.
    "cli/handlers/query.py": {"valid client certificate"},
    "features/activity/rules/error_kinds.py": {"current transaction is aborted", 'role ".*" does not exist', '_pkey"'},
    "features/backup/recovery/load.py": {"EVENT TRIGGER ", "; it is incomplete: "},  # the last is a stored marker
    "features/integrity/amcheck.py": {"heap table"},
    "features/tune/server.py": {"checkpoints are occurring too frequently", 'parameter "max_wal_size" changed'},
    "features/router/process/refusals.py": {'database ".*" does not exist'},
    "node/routing/control.py": {"not found", "not paused"},
    "node/source/hosts.py": {"already exists"},
    "postgres/config/check_values.py": {"unrecognized configuration parameter"},
    "postgres/jobs/basebackup.py": {"No space left on device"},
    "postgres/jobs/source.py": {"Permission denied"},
    "postgres/log/errors.py": {
        ") was terminated by signal ",
        'could not write external PID file ""',
        "database system was ",
        "ending log output",
        "redirecting log output",
        "specified neither primary_conninfo nor restore_command",
    },
    # Keys, names, and the header of a file.
    "cli/handlers/dsn_sites.py": {"# The CAs of two linked sites, for clients. Never use this file as tls.ca.\n"},
    "features/declared/service.py": {"roles and databases"},
    "features/sessions/service.py": {"pool_full"},
    "features/withdrawals/journal.py": {"EARLIER EXPIRY", "NEW PASSWORD"},
    "features/withdrawals/rules.py": {"ADMIN OPTION"},
    "node/health/damage.py": {"checksum failures"},  # as it is stored
    "node/membership/join_client.py": {"join.incomplete"},
    "node/routing/sessions.py": {  # SQL, as it is stored in PgBouncer's file
        "SET LOCAL exit_on_error = on; SHOW appliance.session_module",
        "'', true) IS NOT NULL",
    },
    "ha/model/observation.py": {"the archive of timeline "},
    "node/instance/probe_client.py": {"path", "thread"},
}


def is_prose(node):
    match node:
        case ast.Name(id=name) | ast.Attribute(attr=name) | ast.Subscript(slice=ast.Constant(value=name)):
            return name in PROSE_FIELDS
    return False


def operands(node):
    """Return what a node searches for and where, or None. Equality with a name or a state is no search."""
    match node:
        case ast.Compare(left=left, ops=[operator], comparators=[right]):
            if isinstance(operator, ast.In | ast.NotIn) and not isinstance(right, ast.Set | ast.Tuple):
                return left, right
            return (right, left) if is_prose(left) else None
        case ast.Call(func=ast.Attribute(value=ast.Name(id="re"), attr=name), args=[pattern, text, *_]):
            return (pattern, text) if name in SEARCHES else None
        case ast.Call(func=ast.Attribute(value=owner, attr=name), args=[first, *_]) if name in SEARCHES:
            return (owner, first) if name in {"search", "match", "fullmatch"} else (first, owner)
    return None


def literals(node, constants):
    """Yield the string literals that an expression consists of, also through constants."""
    match node:
        case ast.Constant(value=str()):
            yield node
        case ast.Name(id=name) if name in constants:
            yield from literals(constants[name], {})
        case ast.JoinedStr(values=parts) | ast.Tuple(elts=parts) | ast.Set(elts=parts):
            for part in parts:
                yield from literals(part, constants)
        case ast.FormattedValue(value=part) | ast.Call(func=ast.Attribute(attr="compile"), args=[part, *_]):
            yield from literals(part, constants)


def constants_of(tree):
    assignments = (node for node in tree.body if isinstance(node, ast.Assign))
    return {node.targets[0].id: node.value for node in assignments if isinstance(node.targets[0], ast.Name)}


def text_branches(sources):
    """Find searches for words in a field of prose, and for phrases that the sources also write."""
    trees = {name: ast.parse(text) for name, text in sources.items()}
    shared = {name: value for tree in trees.values() for name, value in constants_of(tree).items()}
    searches = []
    written = []
    for name, tree in trees.items():
        imported = (alias.name for node in tree.body if isinstance(node, ast.ImportFrom) for alias in node.names)
        constants = {each: shared[each] for each in imported if each in shared} | constants_of(tree)
        not_written = set(constants_of(tree).values())
        for node in ast.walk(tree):
            if pair := operands(node):
                searches += [(name, each.value, pair[1]) for each in literals(pair[0], constants)]
                not_written.update(ast.walk(pair[0]))
            elif isinstance(node, ast.Expr):
                not_written.add(node.value)  # a docstring
            elif node in not_written and isinstance(node, ast.Call | ast.Tuple):
                not_written.update(part for part in literals(node, {}))
            elif isinstance(node, ast.Constant | ast.Name) and node not in not_written and not is_target(node):
                written += [each.value for each in literals(node, constants)]
    ours = "\0".join(set(written))
    found = {}
    for name, phrase, where in searches:
        if PATTERN.search(phrase):
            continue  # a regular expression cannot be compared with our texts
        in_prose = WORD.search(phrase) and is_prose(where)
        if in_prose or (PHRASE.search(phrase) and phrase in ours):
            found.setdefault(name, set()).add(phrase)
    return found


def is_target(node):
    return isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)


def test_only_old_texts_searches_our_own_wording():
    sources = {str(path.relative_to(PACKAGE)): path.read_text() for path in PACKAGE.rglob("*.py")}
    del sources["cluster/old_texts.py"]
    found = {(name, phrase) for name, phrases in text_branches(sources).items() for phrase in phrases}
    new = sorted((name, phrase) for name, phrase in found if phrase not in EXCEPTIONS.get(name, ()))
    assert not new, f"pass the cause as a value, or list another program's phrase in EXCEPTIONS: {new}"


@pytest.mark.parametrize(
    ("source", "flagged"),
    [
        ('"upgrade" in entry.reason', True),
        ('answer["message"].startswith("warning")', True),
        ("error.startswith(FULL)", True),
        ("found.problem == FULL", True),
        ('text.partition(" was killed")[2]', True),
        ('re.search("was killed", text)', True),
        ('KILL = re.compile("was killed")\nKILL.search(text)', True),
        ('"No space left" in line', False),
        ('check.code.startswith("loss.")', False),
    ],
)
def test_the_scan_finds_each_kind_of_search(source, flagged):
    writer = 'FULL = "the disk is full"\nfail(FULL)\nfail(f"{name} was killed")'
    assert bool(text_branches({"writer": writer, "reader": f"from writer import FULL\n{source}"})) is flagged
