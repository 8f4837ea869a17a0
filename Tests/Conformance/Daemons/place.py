"""Where the daemons run: a Debian root with their packages, or this machine's own, either through an overlay."""

import fcntl
import glob
import os
import shutil
import subprocess

HERE = os.path.dirname(os.path.abspath(__file__))
ROOT = os.path.abspath(f"{HERE}/../../..")
EXECUTABLES = ("mesh", "mesh-launch", "mesh-sidecar", "mesh-node", "mesh-runner")
# What mesh itself needs, the boot's part in making directories, and what asks.
BESIDE = """libsodium23 libslirp0 libnl-route-3-200 libssl3 liblua5.1-0 uidmap iproute2 procps systemd
    python3 python3-pika curl postgresql-client mariadb-client redis-tools mosquitto-clients bind9-dnsutils ldap-utils snmp
    smbclient openssh-client etcd-client""".split()


class Place:
    """`daemons`: whose packages are needed; none for what this machine has."""

    def __init__(self, folder, daemons, isNew):
        self.folder = folder
        self.root = self.debian(daemons, isNew) if daemons else "/"
        self.stage()

    def debian(self, daemons, isNew):
        cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
        cache = os.environ.get("MESH_DAEMONS_CACHE") or f"{cache}/mesh-daemons"
        os.makedirs(cache, exist_ok=True)
        packages = sorted({package for daemon in daemons for package in daemon.packages.split()} | set(BESIDE))
        root, mark = f"{cache}/root", f"{cache}/packages"
        with open(f"{cache}/lock", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not isNew and read(mark) == " ".join(packages):
                return root
            print(f"Installing {len(packages)} packages into {root}", flush=True)
            shutil.rmtree(root, ignore_errors=True)
            with open(f"{cache}/log", "w") as log:
                done = subprocess.run(
                    [self.maker(cache), "--variant=apt", f"--include={','.join(packages)}",
                     # No server starts while its package is installed.
                     "--essential-hook=printf '#!/bin/sh\\nexit 101\\n' >\"$1/usr/sbin/policy-rc.d\"",
                     "--essential-hook=chmod 755 \"$1/usr/sbin/policy-rc.d\"",
                     "--aptopt=Acquire::Check-Valid-Until \"false\"", "bookworm", root, *sources()],
                    stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            if done.returncode != 0:
                raise SystemExit(f"error: the packages can't be installed: {read(f'{cache}/log')[-600:]}")
            with open(mark, "w") as file:
                file.write(" ".join(packages))
        return root

    @staticmethod
    def maker(cache):
        """mmdebstrap: this machine's, or its package's without an installation."""
        found = shutil.which("mmdebstrap")
        if found:
            return found
        tools = f"{cache}/tools"
        os.makedirs(tools, exist_ok=True)
        subprocess.run(["apt-get", "-q", "update"], stdout=subprocess.DEVNULL, check=True)
        subprocess.run(["apt-get", "-q", "-oAPT::Sandbox::User=root", "download", "mmdebstrap"], cwd=tools,
                       stdout=subprocess.DEVNULL, check=True)
        subprocess.run(["dpkg", "-x", glob.glob(f"{tools}/*.deb")[0], tools], check=True)
        return f"{tools}/usr/bin/mmdebstrap"

    def stage(self):
        """mesh's executables, with the libraries of Swift that a debug build wants, and the tests."""
        build = os.environ.get("MESH_TEST_BIN") or os.environ.get("MESH_BIN") or f"{ROOT}/.build/debug"
        place = f"{self.folder}/mesh"
        shutil.copytree(HERE, f"{place}/tests")
        for name in EXECUTABLES:
            if not os.path.exists(f"{build}/{name}"):
                raise SystemExit(f"error: there is no {build}/{name}; build it, or name its folder in MESH_BIN")
            shutil.copy2(f"{build}/{name}", place)
        linked = subprocess.run(["ldd", *(f"{build}/{name}" for name in EXECUTABLES)], capture_output=True, text=True)
        for line in linked.stdout.splitlines():
            words = line.split()
            if len(words) > 2 and "/swift/" in words[2]:
                shutil.copy2(words[2], place)

    def enter(self, command, folder=None):
        """`folder`: for one of several runs, with a link `mesh` to the staged executables."""
        return ["unshare", "--mount", "--pid", "--net", "--uts", "--ipc", "--fork", "--kill-child",
                "--propagation", "private", "bash", f"{HERE}/enter", folder or self.folder, self.root, *command]


def sources():
    """The places that this machine's own packages of Debian come from."""
    found = [path for path in glob.glob("/etc/apt/sources.list.d/debian*.sources")]
    return found or ["/etc/apt/sources.list"]


def read(path):
    try:
        with open(path, errors="replace") as file:
            return file.read()
    except OSError:
        return ""
