"""Where Vagrant runs: a libvirt of the test's own, and a box made here. QEMU emulates, so no KVM is needed."""

import json
import os
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from tests.harness.network import CLIENT
from tests.harness.sweeper import REPOSITORY
from tests.lab.host import wait_until
from tests.lab.image import PREPARED
from tests.lab.lab import ground

MACHINE = ("linux-image-cloud-amd64", "udev", "kmod", "ifupdown", "isc-dhcp-client", "hostname")
DISK_GIB = 5
_BOX_VAGRANTFILE = """
Vagrant.configure("2") do |config|
  config.ssh.private_key_path = "{directory}/id"
  config.vm.boot_timeout = 600
  config.vm.provider "libvirt" do |machine|
    machine.driver = "qemu"
    machine.cpu_mode = "custom"
    machine.kernel = "{directory}/image/vmlinuz"
    machine.initrd = "{directory}/image/initrd.img"
    machine.cmd_line = "root=/dev/vda rw net.ifnames=0 mitigations=off tsc=reliable"
    machine.graphics_type = "none"
    machine.video_type = "none"
  end
end
"""
# With mounts and processes of its own: this machine's libvirt is not touched, and all ends with the first process.
_LIBVIRT = """
for place in /etc/libvirt /var/lib/libvirt /var/cache/libvirt /var/log/libvirt /run; do
    mkdir -p .$place
    mount --bind .$place $place
done
mkdir /var/lib/libvirt/images
cat >/etc/libvirt/qemu.conf <<END
user = "root"
group = "root"
security_driver = "none"
cgroup_controllers = []
namespaces = []
stdio_handler = "file"
END
echo 'auth_unix_rw = "none"' >/etc/libvirt/libvirtd.conf
libvirtd 2>libvirtd.log
"""


def _make_box(directory):
    """With our .deb installed: in there, pip takes a quarter of an hour."""
    image, box = directory / "image", directory / "box"
    box.mkdir()
    subprocess.run([REPOSITORY / "dev", "package", image / "opt/dist"], check=True)
    subprocess.run(["chroot", image, "sh", "-c", "dpkg -i /opt/dist/*.deb"], check=True)
    (image / "etc/hostname").write_text("box\n")
    (image / "etc/network/interfaces").write_text("auto lo eth0\niface lo inet loopback\niface eth0 inet dhcp\n")
    (box / "metadata.json").write_text(json.dumps({"provider": "libvirt", "format": "qcow2", "virtual_size": DISK_GIB}))
    (box / "Vagrantfile").write_text(_BOX_VAGRANTFILE.format(directory=directory))
    disk = f"mkfs.ext4 -q -d ../image ../raw {DISK_GIB}G; qemu-img convert -O qcow2 ../raw box.img"
    subprocess.run(["sh", "-ec", f"{disk}; tar -cf ../a.box *"], cwd=box, check=True)
    return directory / "a.box"


class Laptop:
    """`home` has Vagrant's own files; `enter` are the words that run a command where the machines can be reached."""

    def __init__(self, home, enter, **variables):
        self._enter = enter
        self._env = {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "LC_ALL": "C.UTF-8",
            "HOME": f"{home}/",
            "VAGRANT_HOME": home,
            "VAGRANT_DOTFILE_PATH": home / "machines",
            "VAGRANT_CHECKPOINT_DISABLE": "1",
            **variables,
        }

    def run(self, *words):
        """In vagrant/, as its README says; what it has printed."""
        command = [*self._enter, "env", f"--chdir={REPOSITORY}/vagrant", *words]
        done = subprocess.run(command, env=self._env, input="", capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout[-3000:] + done.stderr
        return done.stdout.strip()

    def ssh(self, machine, script):
        return self.run("vagrant", "ssh", machine, "-c", script)


@contextmanager
def opened():
    with ground(0, PREPARED + MACHINE) as (directory, network):
        net = f"--net=/run/netns/{network.namespace(CLIENT)}"
        own = ["unshare", "--mount", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", _LIBVIRT]
        with subprocess.Popen(["nsenter", net, *own], cwd=directory) as libvirt:
            try:
                wait_until((directory / "run/libvirt/libvirt-sock").exists, 30, "libvirtd listens")
                pids = f"--pid=/proc/{libvirt.pid}/ns/pid_for_children"
                enter = ["nsenter", f"--target={libvirt.pid}", "--net", "--mount", pids]
                laptop = Laptop(directory, enter, APPLIANCE_BOX="emulated")
                laptop.run("vagrant", "box", "add", "--name", "emulated", _make_box(directory))
                yield laptop
            finally:
                libvirt.kill()
