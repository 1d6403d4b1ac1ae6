"""Install the whole applications from their registries, each once, below .venv/real."""

import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.suite.debian import cached, call, private_apt, unpack
from tests.suite.servers import install

PYPI = {
    "airflow": ("apache-airflow-core~=3.4", "psycopg2-binary", "psycopg[binary]", "asyncpg"),
    "prefect": ("prefect~=3.10",),
    "procrastinate": ("procrastinate~=3.10", "psycopg[binary]"),
    "synapse": ("matrix-synapse~=1.167", "psycopg2-binary"),
}


@cached
def python_application(directory, name):
    call(sys.executable, "-m", "venv", directory)
    call(directory / "bin/pip", "install", *PYPI[name])


@cached
def gitea(directory):
    install(directory, "--no-deps", "gitea=1.25")


@cached
def miniflux(directory):
    with TemporaryDirectory() as home:
        unpack(private_apt(Path(home), ("deb", "trixie")), directory, "usr/bin/miniflux", "miniflux")


@cached
def mediawiki(directory):
    """Unpack the package, because installing it would start a web server."""
    with TemporaryDirectory() as downloads:
        call("apt-get", "download", "mediawiki", "mediawiki-classes", cwd=downloads)
        for package in Path(downloads).glob("*.deb"):
            call("dpkg", "-x", package, directory)


@cached
def pg_boss(directory):
    call("npm", "install", "--ignore-scripts", "--no-audit", "--prefix", directory, "pg-boss@10.4")


@cached
def postgraphile(directory):
    call("npm", "install", "--ignore-scripts", "--no-audit", "--prefix", directory, "postgraphile@4")
