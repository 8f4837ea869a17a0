"""A server and its client, directly or through mesh, on the hosts of Tests/Conformance/Sockets."""

import contextlib
import itertools
import json
import socket
import subprocess
import threading
from pathlib import Path

from board import wait_for
from lab import COMMAND_TIMEOUT, IPV4, Lab
from trial import PYTHON
from wire import TIMEOUT, End

DIRECT = "direct"
PEER_PATHS = ("same", "hosts")
PORTS = itertools.count(7000)


class Workload:
    """A program that runs behind a sidecar if it has a config."""

    def __init__(self, lab: Lab, host: str, name: str, words: list[str], config: dict | None) -> None:
        self.name = name
        self.asking = threading.Lock()
        self.file = lab.directory / f"{name}.yaml"
        if config:
            self.file.write_text(json.dumps({"mesh": 1, "workload": name, "command": words} | config))
            words = [str(lab.stage / "bin/mesh-launch"), "--config", str(self.file)]
        self.control, far = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self.control.settimeout(COMMAND_TIMEOUT)
        with far, open(lab.directory / f"{name}.stderr", "w") as log:
            self.process = subprocess.Popen(lab.command(host, words), stdin=far, stdout=log, stderr=log)

    def make_socket(self, command: str) -> socket.socket:
        with self.asking:
            self.control.send(command.encode())
            answer, descriptors, _, _ = socket.recv_fds(self.control, 4096, 1)
        if not descriptors:
            raise ConnectionError(f"{self.name}: {command}: {answer.decode() or 'the workload has ended'}")
        return socket.socket(fileno=descriptors[0])

    def spawn(self, words: list[str]) -> socket.socket:
        """Starts a process in the workload, and returns its input and output."""
        made = self.make_socket("\0".join(["spawn ", *words]))
        made.settimeout(COMMAND_TIMEOUT)
        return made

    def stop(self) -> None:
        self.control.close()
        self.process.terminate()
        self.process.wait(COMMAND_TIMEOUT)


class Route:
    """Its name is `direct`, or a path and a datapath such as `same-veth`."""

    def __init__(self, lab: Lab, name: str) -> None:
        self.lab = lab
        self.path, _, self.datapath = name.partition("-")
        self.is_direct = name == DIRECT
        self.is_peer = self.path in PEER_PATHS
        self.port = next(PORTS)
        self.caller = f"default/client-{self.port}" if self.is_peer else "outside/clients"
        self.agent = [PYTHON, "-S", "-E", str(lab.stage / "http/agent.py")]

    def start(self, words: list[str], rules: list[str] | None, protocol: str = "http") -> None:
        name = f"server-{self.port}"
        self.host = f"{name}.mesh" if self.is_peer else IPV4["a"]
        serves = [{"port": self.port, "protocol": protocol}]
        server = {"datapath": self.datapath, "serves": serves, "accepts": self.accepts(rules)}
        if self.path == "publish":
            server["publish"] = [self.port]
        client = {"datapath": self.datapath, "calls": [name]} if self.is_peer else None
        self.server = Workload(self.lab, "a", name, words, None if self.is_direct else server)
        self.client = Workload(self.lab, "a" if self.path == "same" else "b", f"client-{self.port}", self.agent, client)

    def accepts(self, rules: list[str] | None) -> list[object]:
        return [{"from": self.caller, "requests": rules} if rules else self.caller]

    def reload(self, rules: list[str] | None) -> None:
        """Without rules the caller may send any request."""
        file = self.server.file
        file.write_text(json.dumps(json.loads(file.read_text()) | {"accepts": self.accepts(rules)}))
        self.lab.mesh("a", "reload", self.server.name)

    def connect(self) -> End:
        return End(self.client.make_socket(f"connect {self.host} {self.port}"))

    def stop(self, is_last: bool = True) -> None:
        self.client.stop()
        self.server.stop()
        if is_last:
            assert wait_for(lambda: not http_processes(), TIMEOUT), "`mesh-sidecar http` outlived its workload"


def http_processes() -> list[Path]:
    return sidecar_processes(b"http")


def sidecar_processes(role: bytes | None = None) -> list[Path]:
    """Their directories in /proc, which shows only this trial's processes."""
    found = []
    for directory in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            words = (directory / "cmdline").read_bytes().split(b"\0")
            if words[0].endswith(b"mesh-sidecar") and role in (None, words[1]):
                found.append(directory)
    return found
