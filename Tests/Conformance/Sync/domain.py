"""A domain of several hosts on one bridge, with no way out. It needs root.

    isolate()                               # first: starts the script again, in its own namespaces
    with Domain(Path(".build/release")) as domain:
        domain.apply({"name": "p", "services": {...}})
        domain.await_sync("p/data")
        domain.home("p/data").kill()

Each host has its own process, mount and network namespaces, its own /dev and its own directories for mesh. All hosts
are managers. The script has the bridge, and so reaches published ports at `Host.address`.
"""

import contextlib
import io
import itertools
import json
import os
import pwd
import select
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Self, TypeVar

EXECUTABLES = ("mesh", "mesh-launch", "mesh-sidecar", "mesh-node", "mesh-runner")
SEARCH_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
TIMEOUT = 120.0
# The image has only links into /usr and a few users. Services get the machine's programs by these mounts.
IMAGE = "system"
SYSTEM_MOUNTS = ["/usr:/usr:ro", "/etc/alternatives:/etc/alternatives:ro"]
USERS = {"root": 0, "postgres": 70, "mysql": 71, "git": 72, "app": 73}
# Run by the first process of a host, which then only reaps orphans. Its arguments are the name and a spare directory.
POWER_ON = """
hostname "$1"
mount -t sysfs sysfs /sys
mount --mkdir -t tmpfs -o mode=755 tmpfs "$2"
(cd /dev; cp -a null zero full random urandom tty ptmx net fd stdin stdout stderr "$2")
mount --mkdir --bind /dev/pts "$2/pts"
mount --mkdir -t tmpfs tmpfs "$2/shm"
mount --move "$2" /dev
[ -z "$3" ] || mknod -m 666 /dev/fuse c 10 229
echo ready
exec env --ignore-signal=CHLD sleep infinity
"""

T = TypeVar("T")
JSON = dict[str, Any]
numbers = itertools.count(1)


class Failure(Exception):
    """mesh didn't do what a test expects."""


def isolate() -> None:
    """Continues the script in new process, mount and network namespaces, so that nothing outlives it."""
    if os.environ.pop("MESH_TEST_ISOLATED", None) is None:
        words = ["unshare", "--pid", "--net", "--mount-proc", "--fork", "--kill-child=TERM"]
        environment = os.environ | {"MESH_TEST_ISOLATED": "1", "PATH": f"{SEARCH_PATH}:{os.environ['PATH']}"}
        # unshare ignores SIGTERM, so this process stays to pass it on.
        child = subprocess.Popen(
            ["setpriv", "--pdeathsig=KILL", *words, sys.executable, *sys.orig_argv[1:]], env=environment
        )
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, lambda *_: os.kill(children(child.pid)[0], signal.SIGTERM))
        sys.exit(child.wait())
    os.umask(0o022)
    if script := os.fork():
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        signal.signal(signal.SIGTERM, lambda *_: os.kill(script, signal.SIGTERM))
        while (ended := os.wait())[0] != script:
            pass
        os._exit(os.waitstatus_to_exitcode(ended[1]) & 255)

    def leave(number: int, _: object) -> None:
        # A second signal must not interrupt the cleaning.
        for other in (signal.SIGINT, signal.SIGTERM):
            signal.signal(other, signal.SIG_IGN)
        sys.exit(128 + number)

    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, leave)
    execute("ip", "link", "set", "lo", "up")


def children(pid: int) -> list[int]:
    return [int(word) for word in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def execute(*words: str | Path, text: str = "") -> str:
    """Runs a command outside the hosts, which has to succeed."""
    done = subprocess.run(words, input=text, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    if done.returncode != 0:
        raise Failure(f"exit code {done.returncode} of {' '.join(map(str, words))}: {done.stdout}{done.stderr}")
    return done.stdout


def until(what: str, probe: Callable[[], T | None], seconds: float = TIMEOUT, pause: float = 0.25) -> T:
    """Returns the probe's first true value. A `Failure` of the probe counts as false."""
    deadline = time.monotonic() + seconds
    while True:
        last = ""
        try:
            if value := probe():
                return value
        except Failure as failure:
            last = f": {failure}"
        if time.monotonic() > deadline:
            raise Failure(f"waited {seconds:.0f} s for {what}{last}")
        time.sleep(pause)


def write_image(path: Path) -> None:
    files = {
        "etc/passwd": "".join(f"{name}:x:{number}:{number}::/tmp:/bin/sh\n" for name, number in USERS.items()),
        "etc/group": "".join(f"{name}:x:{number}:\n" for name, number in USERS.items()),
        "etc/nsswitch.conf": "hosts: files dns\n",
    }
    with tarfile.open(path, "w") as archive:
        for name, mode in (("usr", 0o755), ("etc", 0o755), ("run", 0o755), ("tmp", 0o1777)):
            entry = tarfile.TarInfo(name)
            entry.type, entry.mode = tarfile.DIRTYPE, mode
            archive.addfile(entry)
        for name in ("bin", "lib", "lib64", "sbin"):
            entry = tarfile.TarInfo(name)
            entry.type, entry.linkname = tarfile.SYMTYPE, f"usr/{name}"
            archive.addfile(entry)
        for name, text in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(text)
            archive.addfile(entry, io.BytesIO(text.encode()))


class Host:
    def __init__(self, domain: "Domain", name: str, number: int) -> None:
        self.domain = domain
        self.name = name
        self.address = f"{domain.prefix}.{number}"
        self.mac = f"02:00:00:00:{domain.number % 256:02x}:{number:02x}"
        self.directory = domain.directory / name
        self.bin, self.work = self.directory / "bin", self.directory / "work"
        self.state, self.runtime = self.directory / "state", self.directory / "runtime"
        self.volumes = self.state / "volumes"
        # Takes effect at the next boot.
        self.has_fuse = True
        self.machine: subprocess.Popen[bytes] | None = None
        self.init = 0
        self.port = ""
        for path in (self.directory, self.bin, self.work):
            self.make_directory(path)
        self.install(domain.bin)

    def __repr__(self) -> str:
        return self.name

    def make_directory(self, path: Path, mode: int = 0o755) -> None:
        path.mkdir(mode, exist_ok=True)
        os.chown(path, self.domain.user.pw_uid, self.domain.user.pw_gid)

    def install(self, directory: Path) -> None:
        """Replaces the executables as a package does. The directory has to be on the domain's file system."""
        for file in directory.iterdir():
            os.link(file, self.bin / "new")
            (self.bin / "new").replace(self.bin / file.name)
            (self.bin / "new").unlink(missing_ok=True)

    def limit_disk(self, size: str) -> None:
        """Gives the volumes a file system of this size in memory. The first call has to precede the host's boot."""
        if self.volumes.is_mount():
            execute("mount", "-o", f"remount,size={size}", self.volumes)
            return
        for path in (self.state, self.volumes):
            self.make_directory(path, 0o700)
        options = f"size={size},mode=700,uid={self.domain.user.pw_uid},gid={self.domain.user.pw_gid}"
        execute("mount", "-t", "tmpfs", "-o", options, "tmpfs", self.volumes)

    # Power and network

    @property
    def is_on(self) -> bool:
        return self.machine is not None

    def power_on(self) -> None:
        words = ["unshare", "--pid", "--net", "--uts", "--ipc", "--mount-proc", "--fork", "--kill-child"]
        words += ["sh", "-ec", POWER_ON, "sh", self.name, str(self.directory / "dev"), "fuse" * self.has_fuse]
        self.machine = subprocess.Popen(
            words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, start_new_session=True
        )
        assert self.machine.stdout
        if (line := self.machine.stdout.readline()) != b"ready\n":
            raise Failure(f"the namespaces of {self} can't be made: {line!r}")
        self.init = children(self.machine.pid)[0]
        self.port = f"port{next(numbers)}"
        outside = f"link add {self.port} type veth peer name eth0 address {self.mac} netns {self.init}\n"
        execute("ip", "-batch", "-", text=f"{outside}link set {self.port} master {self.domain.bridge} up\n")
        inside = f"address add {self.address}/24 dev eth0\nlink set lo up\nlink set eth0 up\n"
        inside += f"route add default via {self.domain.address}\n"
        execute("nsenter", f"--target={self.init}", "--net", "ip", "-batch", "-", text=inside)

    def boot(self) -> None:
        """Switches the host on, and starts the runner as its unit does."""
        self.power_on()
        self.succeed("mesh-runner", "--detach")

    def cut_off(self) -> None:
        execute("ip", "link", "set", self.port, "nomaster")

    def reconnect(self) -> None:
        execute("ip", "link", "set", self.port, "master", self.domain.bridge)

    def kill(self, is_silent: bool = True) -> float:
        """Kills all processes at once, and returns the `time.monotonic` of that moment.

        A silent host doesn't close its connections, as after a power cut. The page cache survives in either case.
        """
        assert self.machine and self.machine.stdout
        if is_silent:
            self.cut_off()
        moment = time.monotonic()
        os.kill(self.init, signal.SIGKILL)
        try:
            self.machine.wait(TIMEOUT)
        except subprocess.TimeoutExpired:
            raise Failure(f"processes of {self} survive SIGKILL: {self.processes()}") from None
        self.machine.stdout.close()
        self.machine = None
        # The link may have vanished with its namespace.
        with contextlib.suppress(Failure):
            execute("ip", "link", "delete", self.port)
        shutil.rmtree(self.runtime, ignore_errors=True)
        return moment

    # Programs

    def command(self, *words: str | Path) -> list[str]:
        """Returns the command that runs these words on this host, in `work`. They may begin with NAME=VALUE."""
        user = self.domain.user
        variables = {
            f"MESH_{kind}_DIR": self.directory / kind.lower() for kind in ("RUNTIME", "STATE", "CONFIG", "CACHE")
        }
        settings = {
            "HOME": self.directory,
            "USER": user.pw_name,
            "PATH": f"{self.bin}:{SEARCH_PATH}",
            "LANG": "C.UTF-8",
        }
        settings |= {"MESH_HOST_TIMEOUT": "40", **self.domain.environment}
        enter = ["nsenter", f"--target={self.init}", "--pid", "--net", "--uts", "--ipc", "--mount"]
        if user.pw_uid != 0:
            enter += ["setpriv", f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--init-groups"]
        enter += ["env", "--ignore-environment", f"--chdir={self.work}"]
        return [*enter, *(f"{name}={value}" for name, value in (variables | settings).items()), *map(str, words)]

    def run(self, *words: str | Path, text: str = "", seconds: float = TIMEOUT) -> subprocess.CompletedProcess[str]:
        """Runs a command to its end. `stdout` has both of its streams, unless it has the option --json."""
        errors = subprocess.PIPE if "--json" in words else subprocess.STDOUT
        try:
            return subprocess.run(
                self.command(*words),
                input=text,
                stdout=subprocess.PIPE,
                stderr=errors,
                text=True,
                errors="replace",
                timeout=seconds,
                check=False,
            )
        except subprocess.TimeoutExpired as late:
            raise Failure(f"{self}$ {' '.join(map(str, words))}: no end in {seconds:.0f} s: {late.stdout!r}") from None

    def succeed(self, *words: str | Path, text: str = "", seconds: float = TIMEOUT) -> str:
        done = self.run(*words, text=text, seconds=seconds)
        if done.returncode != 0:
            typed = " ".join(map(str, words))
            raise Failure(f"{self}$ {typed}: exit code {done.returncode}: {done.stdout}{done.stderr or ''}".strip())
        return done.stdout

    def mesh(self, *words: str | Path, text: str = "", seconds: float = TIMEOUT) -> str:
        return self.succeed("mesh", *words, text=text, seconds=seconds)

    def json(self, *words: str) -> Any:
        """Returns the output of a command of mesh with --json, whatever its exit code is."""
        done = self.run("mesh", *words, "--json")
        try:
            return json.loads(done.stdout)
        except ValueError:
            raise Failure(f"{self}$ mesh {' '.join(words)} --json: {done.stdout}{done.stderr}") from None

    def processes(self) -> dict[int, list[str]]:
        """Returns the arguments of the host's processes, by their ids in the script's namespace."""
        found, pending = {}, [self.init]
        while pending:
            pid = pending.pop()
            with contextlib.suppress(OSError):
                found[pid] = Path(f"/proc/{pid}/cmdline").read_text(errors="replace").split("\0")[:-1]
                for task in Path(f"/proc/{pid}/task").iterdir():
                    with contextlib.suppress(OSError):
                        pending += map(int, (task / "children").read_text().split())
        return found

    def find(self, program: str, *arguments: str) -> list[int]:
        """Returns the processes of a program whose arguments begin with these."""
        wanted = [program, *arguments]
        return [
            pid
            for pid, words in self.processes().items()
            if words and [os.path.basename(words[0]), *words[1 : len(wanted)]] == wanted
        ]

    def servers(self) -> list[int]:
        return self.find("mesh", "volume-server")

    def kill_processes(self, pids: Iterable[int]) -> float:
        """Kills these processes, waits for their end, and returns the `time.monotonic` of the signal."""
        descriptors = [os.pidfd_open(pid) for pid in pids]
        if not descriptors:
            raise Failure(f"{self} has no such process to kill")
        moment = time.monotonic()
        for descriptor in descriptors:
            with contextlib.suppress(ProcessLookupError):
                signal.pidfd_send_signal(descriptor, signal.SIGKILL)
        for descriptor in descriptors:
            has_ended = select.select([descriptor], [], [], TIMEOUT)[0]
            os.close(descriptor)
            if not has_ended:
                raise Failure(f"a process of {self} survives SIGKILL")
        return moment

    def log_files(self) -> list[Path]:
        patterns = ("*.log*", "volumes/.servers/*.log*")
        return sorted(path for pattern in patterns for path in self.state.glob(pattern) if path.is_file())

    def log(self) -> str:
        """Returns the logs of the runner, the node and the volume servers."""
        return "".join(path.read_text(errors="replace") for path in self.log_files())

    def volume_list(self) -> list[JSON]:
        listing = self.json("volume", "list")
        return [*listing["volumes"], *listing.get("elsewhere", [])]


class Domain:
    """Entering it boots and joins the hosts. Before that, a test can change their disks, devices and executables."""

    def __init__(
        self,
        executables: Path,
        names: Iterable[str] = "abc",
        user: str = "root",
        environment: dict[str, str] | None = None,
    ) -> None:
        self.user = pwd.getpwnam(user)
        self.environment = environment or {}
        self.number = next(numbers)
        self.bridge = f"bridge{self.number}"
        self.prefix = f"10.79.{self.number % 256}"
        self.address = f"{self.prefix}.254"
        # Short, since it begins the paths of sockets.
        self.directory = Path(tempfile.mkdtemp(prefix="mesh-test.", dir="/tmp"))
        self.directory.chmod(0o755)
        # Every host has this directory, as from a file server. List it in `shared:`.
        self.share = self.directory / "share"
        self.share.mkdir()
        self.share.chmod(0o777)
        # Copies, so that a build during a long run doesn't change what it tests.
        self.bin = self.directory / "bin"
        self.bin.mkdir()
        for name in (*EXECUTABLES, *(library.name for library in executables.glob("lib*.so*"))):
            shutil.copy(executables / name, self.bin)
        self.hosts = [Host(self, name, number) for number, name in enumerate(names, 1)]

    def __getitem__(self, name: str) -> Host:
        return next(host for host in self.hosts if host.name == name)

    def __enter__(self) -> Self:
        try:
            self.build()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def build(self) -> None:
        lines = f"link add {self.bridge} address 02:00:00:00:00:fe type bridge\nlink set {self.bridge} up\n"
        execute("ip", "-batch", "-", text=f"{lines}address add {self.address}/24 dev {self.bridge}\n")
        write_image(self.directory / "image.tar")
        for host in self.hosts:
            host.power_on()
        first, *others = self.hosts
        first.mesh("image", "import", self.directory / "image.tar", IMAGE)
        if others:
            token = first.mesh("invite", "--managers", "--hosts", str(len(others)), "--json")
            for host in others:
                host.mesh("join", "--host", host.name, json.loads(token)["code"])
            self.await_hosts()

    def close(self) -> None:
        for host in self.running():
            host.kill(is_silent=False)
        for path in reversed(execute("findmnt", "--list", "--noheadings", "--output=TARGET").splitlines()):
            if path.startswith(f"{self.directory}/"):
                execute("umount", "--lazy", path)
        with contextlib.suppress(Failure):
            execute("ip", "link", "delete", self.bridge)
        execute("rm", "-rf", "--one-file-system", self.directory)

    def running(self) -> list[Host]:
        return [host for host in self.hosts if host.is_on]

    def await_hosts(self) -> None:
        """Waits until each running host hears all running hosts."""
        names = {host.name for host in self.running()}

        def hears_all(host: Host) -> bool:
            return names <= {row["host"] for row in host.json("ps", "--wide").get("hosts", []) if row["answers"]}

        for host in self.running():
            until(f"{host} to hear all hosts", lambda host=host: hears_all(host))  # type: ignore[misc]

    def write(self, compose: str | JSON, host: Host | None = None) -> Host:
        """Writes compose.yaml on a host, by default the first that runs, and returns that host."""
        host = host or self.running()[0]
        (host.work / "compose.yaml").write_text(compose if isinstance(compose, str) else json.dumps(compose, indent=1))
        return host

    def apply(self, compose: str | JSON, *options: str, host: Host | None = None) -> str:
        return self.write(compose, host).mesh("apply", *options)

    def volume(self, name: str, viewer: Host | None = None) -> JSON:
        """Returns a volume's entry in `mesh volume list`, preferably the one of its home."""
        viewer = viewer or self.running()[0]
        entries = [entry for entry in viewer.volume_list() if entry["volume"] == name]
        if not entries:
            raise Failure(f"{viewer} doesn't list the volume {name}")
        return max(entries, key=lambda entry: bool(entry.get("used_by")))

    def home(self, name: str) -> Host:
        return self[self.volume(name)["host"]]

    def holder(self, name: str) -> Host:
        """Returns a host whose copy is in sync, or without `sync` one that has a copy."""
        entry = self.volume(name)
        names = entry["sync"]["hosts"] if entry.get("sync") else [copy["host"] for copy in entry["copies"]]
        if not (others := [name for name in names if name != entry["host"]]):
            raise Failure(f"{name} has no copy: {entry}")
        return self[others[0]]

    def await_sync(self, name: str, takeover: bool = False, seconds: float = TIMEOUT) -> JSON:
        """Waits until all running hosts list the volume as in sync with running hosts, and its takeover as ready."""

        def probe() -> JSON:
            homes = set()
            for viewer in self.running():
                entry = self.volume(name, viewer)
                sync = entry.get("sync") or {}
                homes.add(entry["host"])
                is_ready = not takeover or (entry.get("takeover") or {}).get("ready")
                if sync.get("state") != "in-sync" or not is_ready or len(homes) > 1:
                    raise Failure(f"{viewer} lists {json.dumps(entry)}")
                if not all(self[host].is_on for host in (entry["host"], *sync["hosts"])):
                    raise Failure(f"{viewer} lists {json.dumps(entry)}")
            return entry

        return until(f"{name} to be in sync", probe, seconds, pause=0.5)

    def save_logs(self, target: Path) -> None:
        for host in self.hosts:
            (target / host.name).mkdir(parents=True, exist_ok=True)
            for path in host.log_files():
                shutil.copyfile(path, target / host.name / path.name)
            if host.is_on:
                for words in (["ps", "--wide"], ["volume", "list", "--json"], ["check"]):
                    with contextlib.suppress(Failure):
                        text = host.run("mesh", *words, seconds=20).stdout
                        (target / host.name / f"{words[0]}.txt").write_text(text)
