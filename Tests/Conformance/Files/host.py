"""The host of one job, its launches and its volume servers. They exist only in the job's own namespaces."""

import contextlib
import itertools
import json
import os
import select
import signal
import socket
import stat
import struct
import subprocess
from collections import Counter
from pathlib import Path

from cases import Case
from differences import FUSE_TYPE, Mismatch
from lab import Lab, execute
from trial import IMAGE, PYTHON

TIMEOUT = 60
DEVICES = ("null", "zero", "full", "random", "urandom", "tty", "ptmx", "net", "fd", "stdin", "stdout", "stderr")
FUSE = Path("/dev/fuse")


def expect(what: str, found, wanted) -> None:
    if found != wanted:
        raise Mismatch(f"{what}: expected {wanted!a:.300}, found {found!a:.300}")


def make_fuse_device() -> None:
    os.mknod(FUSE, stat.S_IFCHR, os.makedev(10, 229))
    FUSE.chmod(0o666)


class Launch:
    def __init__(self, host: "Host", words: list[str], name: str) -> None:
        self.host = host
        self.log = host.lab.directory / f"{name}.stderr"
        with open(self.log, "w") as log:
            self.process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, bufsize=0)

    def ask(self, line: str, seconds: float = TIMEOUT):
        """Runs a line of Python in the workload, and returns its value."""
        with contextlib.suppress(BrokenPipeError):
            self.process.stdin.write(line.encode() + b"\n")
        if not select.select([self.process.stdout], [], [], seconds)[0]:
            self.process.kill()
            raise Mismatch(f"no answer to {line} within {seconds} s\n{self.last_lines()}")
        if not (text := self.process.stdout.readline()):
            raise Mismatch(f"the launch ended with {self.wait()} during {line}\n{self.last_lines()}")
        answer = json.loads(text)
        self.host.differences.update(answer["differences"])
        if "problem" in answer:
            raise Mismatch(answer["problem"])
        return answer["value"]

    def read(self, path: str) -> str:
        return self.ask(f"trees.content({path!r}).decode()")

    def write(self, path: str, text: str) -> None:
        self.ask(f"with open({path!r}, 'w') as written: written.write({text!r})")

    def require_served(self, path: str = "/served") -> "Launch":
        if (found := self.ask(f"system.file_system_type({path!r})")) != FUSE_TYPE:
            raise Mismatch(f"{path} isn't served: its file system has the type {found:#x}")
        return self

    def last_lines(self) -> str:
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-8:])

    def wait(self) -> int:
        try:
            return self.process.wait(TIMEOUT)
        except subprocess.TimeoutExpired:
            self.process.kill()
            raise Mismatch(f"the launch didn't end within {TIMEOUT} s\n{self.last_lines()}") from None

    def finish(self) -> None:
        self.process.stdin.close()
        if code := self.wait():
            raise Mismatch(f"the launch ended with {code}\n{self.last_lines()}")


class Server:
    def __init__(self, path: Path) -> None:
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
            connection.connect(str(path))
            self.pid = struct.unpack("iII", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0]
        self.descriptor = os.pidfd_open(self.pid)

    def send(self, number: int) -> None:
        with contextlib.suppress(ProcessLookupError):
            signal.pidfd_send_signal(self.descriptor, number)

    def ends_within(self, seconds: float) -> bool:
        return bool(select.select([self.descriptor], [], [], seconds)[0])

    def stop(self) -> None:
        # The server ignores the signal until it has noticed the end of the last launch.
        for _ in range(TIMEOUT * 5):
            self.send(signal.SIGTERM)
            if self.ends_within(0.1):
                return
        self.send(signal.SIGKILL)
        raise Mismatch("the server ignores SIGTERM although no launch uses it")


class Host:
    def __init__(self, account: str, directory: Path, stage: Path) -> None:
        self.lab = Lab(Case("files", "", "", frozenset([] if account == "root" else ["user"])), directory, stage)
        self.volumes = directory / "a/state/volumes"
        self.numbers = itertools.count()
        self.launches: list[Launch] = []
        self.differences: Counter[str] = Counter()
        # Each check has its own namespace of workloads, and so its own server and volumes.
        self.namespace = "default"
        self.lab.build()
        self.replace_devices()
        if account == "single":
            (directory / "empty").touch()
            for name in ("subuid", "subgid"):
                execute(["mount", "--bind", str(directory / "empty"), f"/etc/{name}"])
        self.lab.mesh("a", "image", "import", str(stage / "image.tar"), IMAGE)

    def replace_devices(self) -> None:
        """Gives the job its own /dev, since only udev opens /dev/fuse to all users, and a check removes the device."""
        directory = self.lab.directory / "dev"
        execute(["mount", "--mkdir", "-t", "tmpfs", "-o", "mode=755", "tmpfs", str(directory)])
        execute(["cp", "-a", *filter(os.path.lexists, (f"/dev/{name}" for name in DEVICES)), str(directory)])
        for name in ("pts", "shm"):
            execute(["mount", "--mkdir", "--bind", f"/dev/{name}", str(directory / name)])
        execute(["mount", "--move", str(directory), "/dev"])
        make_fuse_device()

    def start(self, *volumes: str, is_served: bool = True, image: str = IMAGE) -> Launch:
        name = f"{self.namespace}-{next(self.numbers)}"
        words = ["MESH_VOLUME_SERVER=1"] * is_served + [str(self.lab.stage / "bin/mesh-launch"), "--init"]
        words += ["--name", f"{self.namespace}/{name}", "--image", image]
        binds = ["/usr:/usr:ro", "/etc/alternatives:/etc/alternatives:ro", f"{self.lab.stage}/files:/code:ro"]
        for volume in (*binds, *volumes):
            words += ["--volume", volume]
        words += ["--", PYTHON, "-B", "-S", "-E", "/code/program.py"]
        self.launches.append(Launch(self, self.lab.command("a", words), name))
        return self.launches[-1]

    def launch(self, volume: str = "data", *others: str) -> Launch:
        """Starts a launch with this volume at /served, and waits for its program."""
        return self.start(f"{volume}:/served", *others).require_served()

    def below(self, volume: str = "data") -> Path:
        return self.volumes / self.namespace / volume

    def server(self) -> Server:
        return Server(self.volumes / ".servers" / self.namespace)

    def run(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Runs a command of the host as the user of mesh."""
        command = self.lab.command("a", list(words))
        return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)

    def end_all(self) -> None:
        launches, self.launches = self.launches, []
        for launch in launches:
            launch.process.stdin.close()
        for launch in launches:
            launch.wait()
        # Some checks end without a server.
        with contextlib.suppress(FileNotFoundError, ConnectionRefusedError):
            self.server().stop()
