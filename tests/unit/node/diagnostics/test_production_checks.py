"""`doctor` gives advice on the production checklist."""

from datetime import timedelta

from appliance.config.model import NodeConfig
from appliance.node.diagnostics.host_checks import production_checks
from appliance.node.tls import certificates


def advice(root, **settings):
    node = {"name": "pg1", "cluster": "shop", "members": {"pg1": "10.0.0.1:7400"}, "http": {"listen": "127.0.0.1:8008"}}
    config = NodeConfig.read({**node, "postgresql": {"data_dir": root / "data"}, "raft": {"dir": "/proc"}, **settings})
    found = list(production_checks(config, root))
    assert all(check.advice for check in found)
    return [check.code for check in found]


def write(path, text=""):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def test_disks(tmp_path):
    backup = {"repository": {"path": tmp_path}}
    write(tmp_path / "proc/self/mounts", "/dev/sda / ext4 rw 0 0\n")
    assert advice(tmp_path, raft={"dir": tmp_path}, backup=backup) == ["host.raft_disk", "host.backup_disk"]
    write(tmp_path / "proc/self/mounts", f"nas:/ {tmp_path} nfs4 rw 0 0\n")
    assert advice(tmp_path, backup=backup) == []


def test_the_unit_must_be_enabled(tmp_path):
    (tmp_path / "run/systemd/system").mkdir(parents=True)
    write(tmp_path / "proc/self/cgroup", "0::/system.slice/system-appliance.slice/appliance@crm.service\n")
    assert advice(tmp_path) == ["host.unit"]
    write(tmp_path / "etc/systemd/system/multi-user.target.wants/appliance@crm.service")
    assert advice(tmp_path) == []


def test_the_certificate_must_list_the_virtual_ip_and_be_renewable(tmp_path):
    certificates.make_authority(tmp_path, "shop", timedelta(2))
    certificates.issue(tmp_path, "pg1", ["10.0.0.1", "10.0.0.10"], timedelta(1), tmp_path)
    tls = {"ca": tmp_path / "ca.crt", "cert": tmp_path / "pg1.crt", "key": tmp_path / "pg1.key"}
    assert advice(tmp_path, tls=tls, vip={"primary": "10.0.0.10"}) == []
    (tmp_path / "ca.key").unlink()
    assert advice(tmp_path, tls=tls, vip={"replica": "10.0.0.9"}) == ["host.certificate_hosts", "host.renewal"]
