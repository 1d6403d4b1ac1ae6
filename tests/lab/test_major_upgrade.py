"""upgrade_postgres.yml. The lab cannot reach PGDG, so a local apt repository has conda-forge's build instead."""

import json
import re
import shutil
from pathlib import Path

import pytest

from tests.lab.clients import pooled, writing
from tests.lab.host import SHARED
from tests.lab.repository import install_oldest_minor, publish
from tests.suite.servers import prefix_of


def copy_server(major, root):
    """Move the build to Debian's location. Its paths are compiled in, so patch them as conda's installer does."""
    prefix, home = prefix_of(major), Path(f"/usr/lib/postgresql/{major}")
    target, compiled = root / home.relative_to("/"), re.compile(re.escape(bytes(prefix)) + rb"[^\0]*(?=\0)")
    assert len(bytes(home)) <= len(bytes(prefix))

    def moved(found):
        return found[0].replace(bytes(prefix), bytes(home)).ljust(len(found[0]), b"\0")

    for part in ("bin", "lib", "share"):
        shutil.copytree(prefix / part, target / part, symlinks=True, ignore=shutil.ignore_patterns("*.a", "terminfo"))
    for program in target.glob("bin/*"):
        if not program.is_symlink():
            program.write_bytes(compiled.sub(moved, program.read_bytes()))


def offer_version(lab, scratch, major):
    """Give the hosts a repository. One package has all programs, one the headers, and the others are empty."""
    server, headers = f"postgresql-{major}", f"postgresql-server-dev-{major}"
    copy_server(major, scratch / server)
    shutil.copytree(prefix_of(major) / "include/server", scratch / headers / f"usr/include/postgresql/{major}/server")
    names = (server, headers, f"postgresql-client-{major}", f"postgresql-{major}-extra")
    publish(lab.directory / "shared", scratch, names, major)
    source = f"deb [trusted=yes] file:{SHARED} ./"
    for host in lab:  # without Debian's sources, each `apt-get update` is quick
        host.run(f"cd /etc/apt; rm -f sources.list.d/*; echo '{source}' >sources.list")
    lab.variables["appliance_postgres_own_repository"] = True


def upgrade(lab, *words, fails=False, **options):
    variables = {f"appliance_upgrade_{name}": value for name, value in options.items()}
    return lab.play("upgrade_postgres", "-e", json.dumps(variables), *words, fails=fails)


def majors(lab):
    return [int(host.run("cat /var/lib/postgresql/appliance/data/PG_VERSION")) for host in lab]


def starts(lab):
    return [host.sql("SELECT pg_postmaster_start_time()") for host in lab]


def check(lab, old, new):
    before = starts(lab)
    assert "upgrade_postgres.yml" in lab.play("site", "-e", f"appliance_postgres_version={new}", fails=True).said
    assert f"later than {old}" in upgrade(lab, fails=True).said
    assert "the new version is not installed" in upgrade(lab, "--check", to=new).said
    assert {host.run("ls /usr/lib/postgresql") for host in lab} == {str(old)}
    assert "reads and writes stop for about" in upgrade(lab, to=new, step="check").said
    assert all(host.run(f"dpkg --status postgresql-{new}-extra") for host in lab)
    assert starts(lab) == before


def upgrade_and_roll_back(lab, old, new):
    upgrade(lab, to=new, keep_back="n2", max_stop="5min", set=["postgresql.parameters.transaction_timeout=1h"])
    assert majors(lab) == [new, old, new]
    assert lab.hosts["n1"].sql("SHOW transaction_timeout") == "1h"
    assert upgrade(lab, to=new).changed == 0
    assert "is unfinished" in lab.play("site", "-e", f"appliance_postgres_version={new}", fails=True).said
    assert "loss.unconfirmed" in upgrade(lab, step="rollback", fails=True).said
    upgrade(lab, step="rollback", allow_data_loss=True)
    assert (lab.healthy().name, majors(lab)) == ("n2", [old] * 3)


def keep_current_and_roll_back(lab, old, new):
    with writing(lab, pooled(lab)):
        upgrade(lab, to=new, keep_current=True)
        upgrade(lab, step="rollback")
    assert majors(lab) == [old] * 3


def upgrade_and_finish(lab, old, new):
    with writing(lab, pooled(lab)):
        upgrade(lab, to=new, extensions=True)
        upgrade(lab, step="finish")
    before = starts(lab)
    assert f"PostgreSQL {new}, not {old}" in lab.play("site", fails=True).said
    lab.play("site", "-e", f"appliance_postgres_version={new}")
    assert all(f"/{new}/bin" in host.run("cat /etc/appliance/node.yml") for host in lab)
    assert (majors(lab), starts(lab)) == ([new] * 3, before)


@pytest.mark.long
def test_the_playbook_checks_upgrades_rolls_back_and_finishes(own_lab, tmp_path):
    lab = own_lab
    lab.variables = {
        "appliance_pgbouncer": True,
        "appliance_config": {"pooled_sessions": "off"},
        "appliance_postgres_memory_mb": 512,
    }
    install_oldest_minor(lab)
    lab.play("site")
    old = majors(lab)[0]
    new = max(17, old + 1)
    offer_version(lab, tmp_path, new)
    lab.variables["appliance_postgres_packages"] = ["postgresql-{major}-extra"]
    check(lab, old, new)
    upgrade_and_roll_back(lab, old, new)
    keep_current_and_roll_back(lab, old, new)
    upgrade_and_finish(lab, old, new)
