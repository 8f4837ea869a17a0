"""Hosts without systemd that share nothing but the machine's programs: each has its own network, processes, mounts and disk.

Only /mnt/nas, a place for backups, is common to them. They lie inside the namespaces of one page's test, so the kernel removes all
their processes and files when that ends.
"""

import os
import shutil
import subprocess

from network import ADDRESS, Network
from package import BIN
from reader import wait_for
from terminal import Terminal
from world import Failure, run

PROGRAMS = ("mesh", "mesh-launch", "mesh-sidecar", "mesh-node", "mesh-runner")
# These words start a command as process 1 of namespaces without a way out, which end with its caller.
ISOLATED = ["setpriv", "--pdeathsig", "KILL", "unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
HOME = "/home/user"
STATE = HOME + "/.local/state/mesh"
VARIABLES = [
    f"HOME={HOME}", f"PATH={HOME}/.local/bin:/mnt/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LANG=C.UTF-8", "TERM=xterm",
    "MESH_RUNTIME_DIR=/run/mesh", f"MESH_STATE_DIR={STATE}", f"MESH_CONFIG_DIR={HOME}/.config/mesh",
    f"MESH_CACHE_DIR={HOME}/.cache/mesh",
]
# As the host's first process, bash collects the daemons that have ended.
BOOT = r"""
hostname "$1"
mount -n -t tmpfs -o mode=755 run /run
mkdir /run/bin && mount -n --bind -o ro "$3" /run/bin
mount -n --bind "$2" /home
mount -n -t tmpfs -o mode=755 mnt /mnt
mkdir /mnt/bin && mount -n --move /run/bin /mnt/bin
mkdir /mnt/nas && mount -n --bind "$2/../nas" /mnt/nas
echo "127.0.0.1 localhost $1" >/run/hosts && mount -n --bind /run/hosts /etc/hosts
echo "nameserver 127.0.0.1" >/run/resolv.conf && mount -n --bind /run/resolv.conf /etc/resolv.conf
mount -n -t tmpfs tmp /tmp
echo up
sleep infinity & wait
"""
# docker.io's names lead to the registry on the bridge.
REGISTRIES = f'[[registry]]\nprefix = "docker.io"\nlocation = "{ADDRESS}:443"\ninsecure = true\n'


def fill_image(tree):
    """Links the commands of the busybox in that tree, and returns the image's command."""
    for name in run([tree + "/bin/busybox", "--list"]).stdout.split():
        if name != "busybox":
            os.symlink("busybox", f"{tree}/bin/{name}")
    return ["sh"]


class Host:
    def __init__(self, name, disk, network):
        self.name, self.disk, self.network = name, disk, network
        self.address = self.shell = None
        os.mkdir(disk)
        subprocess.run(["mount", "-n", "-t", "tmpfs", "-o", "mode=755,size=4g", "disk", disk], check=True)
        self.write(".config/containers/registries.conf", REGISTRIES)
        self.boot()

    def boot(self):
        self.process = subprocess.Popen(
            ["unshare", "--net", "--uts", "--ipc", "--pid", "--mount-proc", "--kill-child", "bash", "-ec", BOOT, "boot", self.name,
             self.disk, BIN], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        if (said := self.process.stdout.readline()) != "up\n":
            raise Failure(f"host {self.name} didn't start: {said}")
        with open(f"/proc/{self.process.pid}/task/{self.process.pid}/children") as file:
            self.init = file.read().split()[0]
        self.address = self.network.connect(self.init, self.address)

    def words(self):
        return ["nsenter", "-t", self.init, "-n", "-u", "-i", "-p", "-m", "env", "-i", "-C", HOME, *VARIABLES]

    def terminal(self):
        self.shell = self.shell or Terminal([*self.words(), "setsid", "--ctty", "bash", "--norc", "-i"])
        return self.shell

    def path(self, path):
        """Where a path of the home directory lies outside the host."""
        return self.disk + os.path.join(HOME, path).removeprefix("/home")

    def write(self, path, text):
        os.makedirs(os.path.dirname(self.path(path)), exist_ok=True)
        with open(self.path(path), "w") as file:
            file.write(text)

    def give(self, path, other):
        shutil.copy(self.path(path), other.path(path))

    def run(self, script, check=True):
        """A step of the test itself, which no page shows."""
        said = run([*self.words(), "bash", "-c", script], stdin=subprocess.DEVNULL, timeout=300)
        if check and said.returncode != 0:
            raise Failure(f"`{script}` on {self.name} ended with {said.returncode}:\n{said.stdout}")
        return said.stdout

    def until(self, script, text):
        wait_for(lambda: f"{text!r} from `{script}` on {self.name}:\n{self.run(script, False)}", lambda: text in self.run(script, False))

    def cable(self, state):
        self.network.switch(self.address, state)

    def power_off(self):
        """Neither its processes nor the other hosts get a warning."""
        self.cable("down")
        os.kill(int(self.init), 9)
        self.process.wait()
        if self.shell:
            self.shell.close()
        self.shell = None

    def destroy(self):
        self.power_off()
        shutil.rmtree(self.path(""))


class Hosts(dict):
    """A host boots when it is first named."""

    def __init__(self, folder, image):
        self.folder = folder
        os.mkdir(folder + "/nas")
        self.network = Network(folder)
        self.network.serve_images()
        self.network.push(image, "library/busybox:latest")

    def __missing__(self, name):
        self[name] = Host(name, f"{self.folder}/{name}", self.network)
        return self[name]

    def terminal(self, name):
        return self[name].terminal()

    def destroy(self, name):
        self[name].destroy()

    def serve(self, words, log):
        """Starts a server on the bridge, which has no way out."""
        with open(log, "w") as file:
            subprocess.Popen(["nsenter", "-t", str(self.network.holder.pid), "-n", *words], stdout=file, stderr=file)
