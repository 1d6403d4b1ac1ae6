"""The disk that every host begins with: a Debian as a vendor's box has it, from this machine's package sources."""

import hashlib
import os
import platform
import shutil
import subprocess
from pathlib import Path

from tests.suite.debian import cached

BOX = (
    *("systemd-sysv", "dbus", "openssh-server", "sudo", "procps", "iproute2"),
    *("python3", "python3-apt", "ca-certificates"),
)
PREPARED = (
    "postgresql",
    "logrotate",
    "python3-venv",
    "pgbouncer",
    "haproxy",
    "nftables",
    "prometheus-node-exporter",
    "prometheus-postgres-exporter",
)
"""Installed once here, instead of by the playbook on each host."""
COMPILER = ("gcc", "libc6-dev")
TIDY = (
    "pg_dropcluster $(ls /etc/postgresql) main;"
    " systemctl disable pgbouncer haproxy prometheus-node-exporter prometheus-postgres-exporter"
)
USER = "vagrant"
_TRUSTED = "etc/ssl/certs/ca-certificates.crt"


def _system(wanted: str) -> list[str]:
    """A suite and its sources: the wanted one, the Debian that APPLIANCE_TEST_SUITE names, or this machine's."""
    if suite := wanted or os.environ.get("APPLIANCE_TEST_SUITE"):
        return [suite]
    apt = Path("/etc/apt")
    lists = [*apt.glob("sources.list"), *apt.glob("sources.list.d/*.list"), *apt.glob("sources.list.d/*.sources")]
    return [platform.freedesktop_os_release()["VERSION_CODENAME"], *(str(f) for f in lists if f.stat().st_size)]


def make_image(root: Path, public_key: str, proxy: str, more: tuple[str, ...], wanted_suite: str = "") -> None:
    """With the packages of BOX, and `more`. Each set of packages is installed only once, in .venv/real."""
    suite, *sources = _system(wanted_suite)

    @cached
    def lab_image(directory: Path, _name: str) -> None:
        _bootstrap(directory / "root", suite, sources, more)

    name = f"{suite}-{hashlib.sha256(' '.join(BOX + more).encode()).hexdigest()[:8]}"
    subprocess.run(["cp", "--archive", "--reflink=auto", lab_image(name) / "root", root], check=True)
    _configure(root, public_key, proxy)


def _bootstrap(root: Path, suite: str, sources: list[str], more: tuple[str, ...]) -> None:
    words = [
        *("unshare", "--mount", "mmdebstrap", "--quiet", "--variant=apt"),
        '--aptopt=Acquire::Check-Valid-Until "false"; Acquire::Languages "none"',
        "--dpkgopt=force-unsafe-io",
        f"--include={','.join(BOX + more)}",
        f'--customize-hook=chroot "$1" useradd --create-home --shell /bin/bash {USER}',
        '--customize-hook=rm "$1/etc/dpkg/dpkg.cfg.d/99mmdebstrap"',
    ]
    if set(PREPARED) <= set(more):
        words.append(f"--customize-hook=chroot \"$1\" sh -c '{TIDY}'")
    subprocess.run([*words, suite, root, *sources], check=True, timeout=900)


def _configure(root: Path, public_key: str, proxy: str) -> None:
    shutil.copy(f"/{_TRUSTED}", root / _TRUSTED)
    (root / "etc/hostname").unlink(missing_ok=True)
    for name, text in {
        "etc/machine-id": "",
        "etc/resolv.conf": "",
        "etc/hosts": "127.0.0.1 localhost\n",
        "etc/sudoers.d/lab": f"Defaults !fqdn\n{USER} ALL=(ALL) NOPASSWD:ALL\n",
        "etc/apt/apt.conf.d/00lab": f'Acquire::http {{ Proxy "{proxy}"; Pipeline-Depth "0"; }};\n',
        "etc/pip.conf": f"[global]\nproxy = {proxy}\ncert = /{_TRUSTED}\ntimeout = 120\n",
        f"home/{USER}/.ssh/authorized_keys": public_key,
        "usr/lib/python3/dist-packages/bytecode_cache.py": Path(__file__).with_name("bytecode_cache.py").read_text(),
        "usr/lib/python3/dist-packages/bytecode_cache.pth": "import bytecode_cache\n",
    }.items():
        (root / name).parent.mkdir(exist_ok=True)
        (root / name).write_text(text)
