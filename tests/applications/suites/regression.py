"""PostgreSQL's regression and PL/pgSQL tests, each in one psql, one after the other."""

import re
import subprocess

import psycopg

from appliance.postgres.util.binaries import find
from tests.applications.suites.packages import RELEASES, postgresql_suite
from tests.suite.debian import call
from tests.suite.servers import prefix_of

_LIMIT_S = 900
_LEFT_OUT = {"subscription"}
"""It connects to a server that is not the test's."""
_UNFIT = {
    14: {"aggregates", "create_index", "foreign_key", "hash_part", "portals_inflight", "rowtypes"},
    19: {"join_hash"},
}
"""These fail without our modules: tests of 15.20 crash PostgreSQL 14.23, and one of 18 gets an endless plan on 19."""
_ROLE_CHANGE = re.compile(
    rb"(?im)^SET (LOCAL |SESSION )?(?:SESSION AUTHORIZATION|ROLE) (?:TO )?'?((?:regress|pg)_\w+)'?;"
)
_ROLE_RESET = re.compile(rb"(?im)^RESET SESSION AUTHORIZATION;")
_RULE = re.compile(rb"-+")
"""A comment can look like the line below a column's name."""
_END = re.compile(r"[;\\][^\n]*\n\Z")
"""A line with a semicolon or a command of psql may cause output. A step must not depend on whether it does."""
_ADMIT = """
CREATE SCHEMA judge;
GRANT USAGE ON SCHEMA judge TO PUBLIC;
CREATE PROCEDURE judge.admit(wanted name) LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
  IF NOT pg_has_role('app', wanted, 'MEMBER') THEN EXECUTE format('GRANT %I TO app', wanted); END IF;
END $$;
"""


def _execute(url, statements):
    with psycopg.connect(url, autocommit=True) as connection:
        connection.execute(statements)


def _with_roles(script):
    """Only a superuser's login can become any role. Ours becomes a member first, and then uses SET ROLE."""
    script = _ROLE_CHANGE.sub(rb"CALL judge.admit('\2'); SET \1ROLE \2;", script)
    return _ROLE_RESET.sub(b"RESET ROLE;", script)


def _steps(script, transcript):
    """Split psql's transcript into pairs of echoed input and output. Blank lines are left out."""
    echoed = set(script.splitlines())
    steps = [["", ""]]
    for line in filter(None, transcript.splitlines()):
        text = line.decode(errors="backslashreplace") + "\n"
        statement, output = steps[-1]
        if line not in echoed or _RULE.fullmatch(line):
            steps[-1][1] += text
        elif output or _END.search(statement):
            steps.append([text, ""])
        else:
            steps[-1][0] += text
    return steps


class Regression:
    def __init__(self, server):
        """A version whose source Debian lacks gets the tests of an older one, and PostgreSQL 14 those of 15."""
        self.major = max((major for major in RELEASES if major <= server.major), default=min(RELEASES))
        self.directory = postgresql_suite(self.major)
        self.left_out = _LEFT_OUT | _UNFIT.get(server.major, set())
        client = server if server.major >= self.major else find(prefix_of(self.major) / "bin")
        self._psql = client.tool("psql")
        self._libraries = call(server.tool("pg_config"), "--pkglibdir").strip()

    def run(self, url, scratch):
        """Return each test's statements and their outputs, by the test's name."""
        (scratch / "results").mkdir()
        outputs = {}
        _execute(url, f"{_ADMIT} CREATE SCHEMA language")
        language = self.directory / "src/pl/plpgsql/src"
        for name in re.findall(r"\w+", re.search(r"(?ms)^REGRESS = (.*?)\n\n", (language / "Makefile").read_text())[1]):
            outputs[name] = self._output(url, scratch, language, name, "-c search_path=language")
        _execute(url, "DROP SCHEMA IF EXISTS language, simple1 CASCADE")  # the core tests would see what is left there
        core = self.directory / "src/test/regress"
        for name in " ".join(re.findall(r"(?m)^test: (.*)", (core / "parallel_schedule").read_text())).split():
            if name not in self.left_out:
                outputs[name] = self._output(url, scratch, core, name)
        return outputs

    def _output(self, url, scratch, directory, name, options=""):
        environment = {
            "PATH": "/usr/bin:/bin",
            "PGAPPNAME": f"pg_regress/{name}",
            "PGTZ": "America/Los_Angeles",
            "PGDATESTYLE": "Postgres, MDY",
            "PGOPTIONS": f"-c intervalstyle=postgres_verbose {options}".strip(),  # PgBouncer refuses a trailing space
            "PG_ABS_SRCDIR": directory,
            "PG_ABS_BUILDDIR": scratch,
            "PG_LIBDIR": self._libraries,
            "PG_DLSUFFIX": ".so",
        }
        script = _with_roles((directory / f"sql/{name}.sql").read_bytes())
        done = subprocess.run(
            [self._psql, "--no-psqlrc", "--echo-all", "--quiet", "--dbname", url],
            input=script,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            cwd=scratch,
            env=environment,
            timeout=_LIMIT_S,
            check=False,
        )
        return _steps(script, done.stdout.replace(bytes(scratch), b"SCRATCH"))
