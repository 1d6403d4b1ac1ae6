"""The faults of the protections, tried on hosts with systemd, and the choices of an upgrade."""

import yaml

from tests.lab.host import wait_until

_WAITING = "FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE 'CREATE TABLE waited%'"
_STATUS = """
import http.client, ssl
api = http.client.HTTPSConnection("{address}", 8008, context=ssl.create_default_context(cafile="{ca}"))
api.request("GET", "{path}")
print(api.getresponse().status)
"""


def expect_protected(primary, standbys):
    assert primary.sql("SHOW appliance.session_module_revision")
    primary.sql("CREATE ROLE stranger")
    assert primary.sql("SELECT has_database_privilege('stranger', 'app', 'CONNECT')") == "f"
    ca = "/var/lib/appliance/tls/ca.crt"
    for path, status in {"/primary": "200", "/api/v1/cluster": "401", "/config": "401"}.items():
        assert (
            primary.run("python3 -", given=_STATUS.format(address=primary.address, ca=ca, path=path).encode()) == status
        )

    for host in standbys:
        host.run("pkill -STOP -x postgres")
    primary.run("setsid -f psql -h /var/lib/appliance/run -U postgres -c 'CREATE TABLE waited ()' app >/dev/null 2>&1")
    wait_until(lambda: primary.sql(f"SELECT pg_cancel_backend(pid) {_WAITING}") == "t", 20, "the commit is cancelled")
    wait_until(
        lambda: all(each["state"] != "streaming" for each in primary.view()["members"]), 60, "no standby streams"
    )
    wait_until(lambda: "sync.blocked" in str(primary.view()["problems"]), 30, "commits wait")
    assert primary.sql(f"SELECT count(*) {_WAITING}") == "1"
    for host in standbys:
        host.run("pkill -CONT -x postgres")
    wait_until(lambda: primary.sql("SELECT count(*) FROM waited") == "0", 90, "a standby has confirmed the commit")


def keep_old_behavior(hosts):
    """Make the choices that `upgrade check` asks for, as far as the running release knows their keys."""
    for host in hosts:
        file = yaml.safe_load(host.run("cat /etc/appliance/node.yml"))
        file["http"] = {"tls": False, "open": "all"} | file.get("http", {})
        host.run("cat >/etc/appliance/node.yml", given=yaml.safe_dump(file).encode())
    for choice in ("synchronous_mode_strict=false", "api_certificates=members"):
        host.run(f"appliance config set {choice} --yes", check=False)
