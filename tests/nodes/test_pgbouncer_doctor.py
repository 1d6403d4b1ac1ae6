"""`doctor` examines the PgBouncers that run, on a member and in a router."""

import json
import shutil
import subprocess

from tests.harness.cluster import Cluster
from tests.harness.router import Router
from tests.harness.upgrades import poolers, with_poolers

PACKAGED = "/usr/sbin/pgbouncer"


def findings(cluster, member):
    found = json.loads(cluster["n1"].command("doctor", "-o", "json").stdout)
    own = (each for each in found if each["member"].startswith(member) and each["code"].startswith("host.pgbouncer_"))
    return {each["code"].removeprefix("host.pgbouncer_"): each for each in own}


def replace(program):
    shutil.move(shutil.copy(program, f"{program}.new"), program)


def test_a_member_compares_only_the_packaged_program_with_apt():
    upgrades = subprocess.check_output(["apt-get", "--simulate", "install", "pgbouncer"], text=True)
    with Cluster(1) as cluster:
        with_poolers(cluster)
        cluster.up()
        with poolers(cluster, PACKAGED):
            packaged = findings(cluster, "n1")
        program = shutil.copy(PACKAGED, cluster.directory)
        with poolers(cluster, program):
            copied = findings(cluster, "n1")
            replace(program)
            replaced = findings(cluster, "n1")
    assert packaged["advisories"]["severity"] == ("advice" if "Inst pgbouncer" in upgrades else "ok"), packaged
    assert "cannot be checked" in copied["advisories"]["detail"]
    assert "has since been replaced" in replaced["advisories"]["detail"]


def test_a_router_reports_a_replaced_program():
    def reports(text):
        return text in findings(cluster, "router ").get("advisories", {}).get("detail", "")

    with Cluster(1) as cluster:
        cluster.up()
        program = shutil.copy(PACKAGED, cluster.directory)
        with Router(cluster, pgbouncer=program):
            cluster.wait_until(lambda: reports("cannot be checked"), 60, "doctor knows the router")
            replace(program)
            cluster.wait_until(lambda: reports("has since been replaced"), 60, "doctor asks for a restart")
