"""Debian machines by mmdebstrap that boot systemd in namespaces of their own. A bridge connects them, with a registry on it."""

import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time

from network import ADDRESS, REGISTRY, Network
from package import make_packages, runtime_into
from world import Failure, Unavailable, World, run

HOME = "/root"


def copy_programs(tree, *programs):
    """Puts programs of this system into a tree, with their libraries."""
    for path in {*programs, *re.findall(r"(/\S+) \(0x", run(["ldd", *programs]).stdout)}:
        os.makedirs(tree + os.path.dirname(path), exist_ok=True)
        shutil.copy(path, tree + path)


def layout(folder, image):
    """An OCI layout of busybox, and of what `image` adds."""
    tree, path = f"{folder}/tree", f"{folder}/layout"
    os.makedirs(tree + "/bin")
    shutil.copy(shutil.which("busybox"), tree + "/bin/busybox")
    command = image(tree)
    for words in (
        ["umoci", "init", "--layout", path], ["umoci", "new", "--image", f"{path}:1"],
        ["umoci", "insert", "--image", f"{path}:1", tree, "/"],
        ["umoci", "config", "--image", f"{path}:1", *(f"--config.cmd={word}" for word in command)],
    ):
        subprocess.run(words, check=True, stdout=subprocess.DEVNULL)
    return f"{path}:1"


class Machines:
    def __init__(self, folder):
        self.folder = folder
        self.network = Network(folder)
        self.worlds = {}
        self.commands = 0

    def prepare(self, names, image, files, packages=(), script=""):
        """One system for each name, with the package in /opt and these files in root's home.

        `image` fills a tree, and returns its command. The registry has it as page:1. `script` runs in the system before it is copied.
        """
        first = World()
        self.worlds[names[0]] = first
        system = first.begin("ca-certificates", *packages)
        make_packages(self.folder)
        self.network.serve_images()
        self.network.push(layout(self.folder, image), "page:1")
        said = system.communicate()[0]
        if system.returncode != 0:
            raise Failure(f"mmdebstrap couldn't make a Debian: {said}")
        root = first.root
        shutil.copy(f"{self.folder}/mesh.deb", f"{root}/opt/mesh.deb")
        said = run(["chroot", root, "sh", "-c", "apt-get install -q -y --download-only /opt/mesh.deb"],
                   env={"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND": "noninteractive"})
        if said.returncode != 0:
            raise Failure(f"what the package depends on can't be had: {said.stdout}")
        runtime_into(root)
        with open(f"{self.folder}/registry.crt") as ours, open(f"{root}/etc/ssl/certs/ca-certificates.crt", "a") as all:
            all.write(ours.read())
        with open(root + "/etc/hosts", "a") as file:
            file.write(f"{ADDRESS} {REGISTRY}\n")
        for path, text in files.items():
            os.makedirs(os.path.dirname(f"{root}{HOME}/{path}"), exist_ok=True)
            with open(f"{root}{HOME}/{path}", "w") as file:
                file.write(text)
        said = run(["chroot", root, "sh", "-c", script], env={"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"})
        if said.returncode != 0:
            raise Failure(f"the system can't be set up: {said.stdout}")
        for name in names[1:]:
            self.worlds[name] = World()
            subprocess.run(["cp", "-a", "--reflink=auto", root, self.worlds[name].root], check=True)

    def boot(self, name):
        """A machine keeps the address of its first boot."""
        world = self.worlds[name]
        for file, text in (("hostname", name), ("machine-id", "")):
            with open(f"{world.root}/etc/{file}", "w") as opened:
                opened.write(text + "\n" if text else "")
        world.boot(before=lambda process: setattr(world, "address", self.network.connect(process, world.address)))

    def type(self, name, command, check=True, directory=HOME):
        """A command of the person whose machines these are, in a login of its own."""
        self.commands += 1
        begun = time.monotonic()
        said = self.worlds[name].run(f"systemd-run --quiet --pipe --wait --collect -p User=root "
                                     f"-E HOME={HOME} -E DEBIAN_FRONTEND=noninteractive --working-directory={directory} "
                                     f"sh -c {shlex.quote(command)}", check=check, seconds=300)
        print(f"{name}# {command}   [{time.monotonic() - begun:.1f} s]", flush=True)
        return said

    def close(self):
        for world in self.worlds.values():
            world.close()
        self.network.close()


def option(name, usual):
    return type(usual)(sys.argv[sys.argv.index(name) + 1]) if name in sys.argv else usual


def main(name, kind, tools, work):
    """Runs `work` on machines of this kind. It returns how many tests have passed, or raises a Failure."""
    for tool in ("docker-registry", "skopeo", "umoci", "busybox", "openssl", "curl", *tools):
        if not shutil.which(tool):
            print(f"SKIPPED: there is no {tool} (Scripts/dependencies test-all)\n{name}: 0 passed, 0 failed")
            return 0
    folder = tempfile.mkdtemp(prefix="mesh-machines.")
    os.chmod(folder, 0o755)
    machines = kind(folder)
    try:
        print(f"{name}: {work(machines)} passed, 0 failed")
        return 0
    except Unavailable as reason:
        print(f"SKIPPED: {reason}\n{name}: 0 passed, 0 failed")
        return 0
    except Failure as failure:
        print(f"FAILED: {failure}\n{name}: 0 passed, 1 failed", flush=True)
        if "--keep" in sys.argv:
            print(*(f"{name}: process {world.init}, {world.root}" for name, world in machines.worlds.items()), sep="\n")
            input("The machines stay until Return is pressed. ")
        return 1
    finally:
        machines.close()
        shutil.rmtree(folder, ignore_errors=True)
