"""Build the programs of this folder with Debian's compilers and drivers, below .venv/real."""

import hashlib
import os
import shutil
import sys
from pathlib import Path

from tests.applications.packages import node_frameworks
from tests.suite.debian import cached, call

HERE = Path(__file__).parent
PYPI = ("asyncpg~=0.30", "psycopg[binary,pool]~=3.2", "sqlalchemy~=2.0")
JARS = ("postgresql", "HikariCP", "slf4j-api", "slf4j-nop")


def _checksum(*files):
    """Name a build after its sources, so that a change builds it again."""
    return hashlib.sha256(b"".join((HERE / file).read_bytes() for file in files)).hexdigest()[:12]


@cached
def _go_drivers(directory, _sources):
    places = {"GOPATH": "/usr/share/gocode", "GOCACHE": str(directory / "cache")}
    options = {"GO111MODULE": "off", "CGO_ENABLED": "0"}
    call("/usr/bin/go", "build", "-o", directory / "main", HERE / "main.go", env=os.environ | places | options)
    shutil.rmtree(directory / "cache")


@cached
def _rust_driver(directory, _sources):
    shutil.copytree(HERE / "rust", directory, dirs_exist_ok=True)
    (directory / "config.toml").write_text(
        '[source.crates-io]\nreplace-with = "debian"\n[source.debian]\ndirectory = "/usr/share/cargo/registry"\n'
    )
    environment = {"PATH": "/usr/bin:/bin", "CARGO_HOME": str(directory)}
    call("cargo", "build", "--offline", cwd=directory, env=environment)
    (directory / "target/debug/main").rename(directory / "main")
    shutil.rmtree(directory / "target")


@cached
def _python_pools(directory):
    call(sys.executable, "-m", "venv", directory)
    call(directory / "bin/pip", "install", *PYPI)


def go(driver):
    return [_go_drivers(_checksum("main.go")) / "main", driver]


def rust():
    return [_rust_driver(_checksum("rust/Cargo.toml", "rust/main.rs")) / "main"]


def java(file, *words):
    return ["java", "-cp", os.pathsep.join(f"/usr/share/java/{jar}.jar" for jar in JARS), HERE / file, *words]


def python(pool):
    return [_python_pools() / "bin/python", "-P", HERE / "main.py", pool]


def node_js(driver):
    return ["env", f"NODE_PATH={node_frameworks() / 'node_modules'}", "node", HERE / "main.js", driver]


def php(driver):
    return ["php", HERE / "main.php", driver]


def ruby():
    return ["ruby", HERE / "main.rb"]


def odbc():
    return ["/usr/bin/python3", "-P", HERE / "odbc.py"]
