"""Install the frameworks from their registries, each once, below .venv/real."""

import sys

from tests.suite.debian import cached, call

PYPI = (
    "django~=5.2",
    "django-tenants~=4.0",
    "sqlalchemy~=2.0",
    "alembic~=1.13",
    "asyncpg~=0.30",
    "psycopg[binary]~=3.2",
)
NPM = (
    "pg@8",
    "knex@3",
    "sequelize@6",
    "umzug@3",
    "node-pg-migrate@7",
    "graphile-worker@0.16",
    "postgres@3",
    "drizzle-orm@0.44",
)


@cached
def python_frameworks(directory):
    call(sys.executable, "-m", "venv", directory)
    call(directory / "bin/pip", "install", *PYPI)


@cached
def node_frameworks(directory):
    call("npm", "install", "--ignore-scripts", "--no-audit", "--prefix", directory, *NPM)
