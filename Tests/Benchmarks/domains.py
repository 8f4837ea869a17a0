"""A domain whose hosts are network namespaces on one bridge, for `placement` and `crowd`."""

import os
import shutil
import signal
import subprocess
import tempfile
import time

here = os.path.dirname(os.path.realpath(__file__))
BIN = os.path.realpath(os.environ.get("MESH_TEST_BIN", f"{here}/../../.build/release"))


def ip(*words):
    subprocess.run(["ip", *words], check=True, stderr=subprocess.DEVNULL)


class Domain:
    """Hosts that have joined the first one, counted from 1."""

    # The seconds that one command may take.
    patience = 60
    executables = BIN

    def __init__(self, count, joined=None, subnet=0):
        """Of COUNT hosts the first JOINED are members, or all."""
        self.folder = tempfile.mkdtemp(prefix="mesh-place.")
        self.name, self.count, self.subnet = os.path.basename(self.folder), count, subnet
        ip("netns", "add", f"{self.name}-0")
        ip("-n", f"{self.name}-0", "link", "add", "br0", "type", "bridge")
        ip("-n", f"{self.name}-0", "link", "set", "br0", "up")
        for host in range(1, count + 1):
            own = f"{self.name}-{host}"
            ip("netns", "add", own)
            ip("link", "add", "eth0", "netns", own, "type", "veth", "peer", "name", f"p{host}", "netns", f"{self.name}-0")
            ip("-n", f"{self.name}-0", "link", "set", f"p{host}", "master", "br0", "up")
            ip("-n", own, "address", "add", f"10.79.{subnet}.{host}/24", "dev", "eth0")
            for device in ("lo", "eth0"):
                ip("-n", own, "link", "set", device, "up")
        try:
            for host in range(2, (joined or count) + 1):
                self.join(host)
        except BaseException:
            self.end()
            raise

    def join(self, host):
        code = self.run(1, "mesh", "invite", "--may-run", "*/*").split()[-1]
        self.run(host, "mesh", "join", "--host", f"h{host}", code)

    def words(self, host, *words):
        folder = f"{self.folder}/{host}"
        own = [f"MESH_{name.upper()}_DIR={folder}/{name}" for name in ("runtime", "state", "config", "cache")]
        clean = ["env", "-i", f"HOME={self.folder}", f"PATH={self.executables}:/usr/bin:/bin:/usr/sbin:/sbin", *own]
        return ["ip", "netns", "exec", f"{self.name}-{host}", *clean, "timeout", str(self.patience), *words]

    def run(self, host, *words):
        done = subprocess.run(
            self.words(host, *words), stdin=subprocess.DEVNULL, capture_output=True, text=True)
        if done.returncode != 0:
            raise RuntimeError(f"host {host}, {words}: {done.stdout}{done.stderr}")
        return done.stdout

    def file(self, name, *lines):
        path = f"{self.folder}/{name}.yaml"
        with open(path, "w") as file:
            file.write("".join(line + "\n" for line in ("mesh: 1", f"workload: {name}", *lines)))
        return path

    def processes(self, host):
        found = subprocess.run(
            ["ip", "netns", "pids", f"{self.name}-{host}"], capture_output=True, text=True)
        return [int(process) for process in found.stdout.split()]

    def kill(self, host):
        for process in self.processes(host):
            try:
                os.kill(process, signal.SIGKILL)
            except ProcessLookupError:
                pass

    def end(self):
        for _ in range(3):
            for host in range(1, self.count + 1):
                self.kill(host)
            time.sleep(0.2)
        for host in range(self.count + 1):
            ip("netns", "del", f"{self.name}-{host}")
        shutil.rmtree(self.folder, ignore_errors=True)
