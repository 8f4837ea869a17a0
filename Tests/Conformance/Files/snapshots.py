"""Checks of the server's freeze, and of backups that are taken while programs write to a served volume."""

import contextlib
import itertools
import json
import mmap
import os
import re
import shutil
import signal
import socket
import sqlite3
import subprocess
import tarfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import trees
from board import wait_for
from differences import Mismatch
from host import TIMEOUT, Host, Launch, expect
from lifecycle import check
from writers import PAGE, Background, File, History, page_numbers, stamp

BACKUP_TIMEOUT = 900
# These are the kinds of `VolumeServerMessage`.
OBSERVE, OBSERVING, TAKE_CHANGES, FREEZE, FROZEN, THAW, THAWED = 3, 4, 5, 7, 8, 9, 10
# A freeze of this length outlasts every wait of a check.
ENDLESS = 10 * TIMEOUT
# A call that isn't held back ends within this time, unless the machine is busy. A delay can only hide a defect.
MOMENT = 0.1
IMPORT = "writers = __import__('writers')"


def encode(value: bool | int | str | list) -> bytes:
    """Returns the canonical CBOR of a value."""
    if isinstance(value, bool):
        return bytes([0xF4 + value])
    major, number = (0, value) if isinstance(value, int) else (3 if isinstance(value, str) else 4, len(value))
    if number < 24:
        head = bytes([major << 5 | number])
    else:
        power = next(power for power in range(4) if number < 1 << (8 << power))
        head = bytes([major << 5 | 24 + power]) + number.to_bytes(1 << power, "big")
    return head + (b"" if major == 0 else value.encode() if major == 3 else b"".join(map(encode, value)))


def socket_path(host: Host) -> Path:
    return host.volumes / ".servers" / host.namespace


def connect(host: Host) -> socket.socket:
    """Connects as the user of mesh, since the server accepts only its own user."""
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    connection.settimeout(TIMEOUT)
    os.seteuid(host.lab.user.pw_uid if host.lab.user else 0)
    try:
        connection.connect(str(socket_path(host)))
    finally:
        os.seteuid(0)
    return connection


class Freeze(contextlib.AbstractContextManager):
    """Freezes the volume `data`, as a snapshot does. The connection closes at the end of the block."""

    def __init__(self, host: Host, seconds: float = ENDLESS) -> None:
        self.connection = connect(host)
        expect("the kind of the reply to observe", self.request(OBSERVE, ["data"])[1:2], encode(OBSERVING))
        expect("the reply to freeze", self.request(FREEZE, int(seconds * 1000)), encode([FROZEN, []]))

    def __exit__(self, *_) -> None:
        self.connection.close()

    def request(self, *fields) -> bytes:
        self.connection.send(encode(list(fields)))
        return self.connection.recv(1 << 16)

    def thaw(self, was_frozen: bool = True) -> None:
        expect("the reply to thaw", self.request(THAW), encode([THAWED, was_frozen]))


@contextlib.contextmanager
def relayed(host: Host, before: Callable[[int], None]) -> Iterator[None]:
    """Relays a snapshot's connection, and calls `before` with each request's kind before the server gets it."""
    path, server = socket_path(host), connect(host)
    moved = path.rename(f"{path}.moved")

    def relay() -> None:
        with contextlib.suppress(OSError), server, listener, listener.accept()[0] as client:
            while request := client.recv(1 << 16):
                before(request[1])
                server.send(request)
                if not (reply := server.recv(1 << 16)):
                    return
                client.send(reply)

    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    listener.bind(str(path))
    path.chmod(0o666)
    listener.listen()
    thread = Background(relay)
    try:
        yield
    finally:
        with contextlib.suppress(OSError):
            listener.shutdown(socket.SHUT_RDWR)
        thread.ends_within(TIMEOUT)
        moved.rename(path)


def traced_processes() -> set[str]:
    """Looks at the job's process namespace, because a workload sees no tracer outside its own."""
    traced = set()
    for number in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError):
            if re.search(rb"TracerPid:\t[1-9]", trees.content(f"/proc/{number}/status")):
                traced.add(number)
    return traced


class Backup:
    """Runs `mesh volume backup`. The attribute `ranges` has each writer's counts of operations at its start and end."""

    def __init__(self, host: Host, *writers: "Writer") -> None:
        self.path = host.lab.directory / "a/backup.tar"
        self.path.unlink(missing_ok=True)
        self.traced: set[str] = set()
        words = [str(host.lab.stage / "bin/mesh"), "volume", "backup", f"{host.namespace}/data", str(self.path)]
        firsts = [writer.count for writer in writers]
        deadline = time.monotonic() + BACKUP_TIMEOUT
        with subprocess.Popen(
            host.lab.command("a", words), stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        ) as process:
            while True:
                with contextlib.suppress(subprocess.TimeoutExpired):
                    self.output = process.communicate(timeout=0.02)[0].decode()
                    break
                self.traced |= traced_processes()
                if time.monotonic() > deadline:
                    process.kill()
        self.code = process.returncode
        # A writer publishes its count after the operation, so one more operation may be complete.
        self.ranges = {writer: (first, writer.count + 1) for writer, first in zip(writers, firsts, strict=True)}

    def require_success(self, may_pause: bool = False) -> "Backup":
        # A backup that gives up on the snapshot prints a warning, but still exits with 0.
        if self.code != 0 or re.search(r"^mesh:", self.output, re.MULTILINE):
            raise Mismatch(f"the backup ended with {self.code}: {self.output}")
        if not may_pause:
            expect("the traced processes", self.traced, set())
        return self

    def files(self, directory: str) -> dict[str, File]:
        files: dict[str, File] = {}
        with tarfile.open(self.path) as archive:
            for entry in archive:
                if entry.islnk():
                    file = files[os.path.normpath(entry.name)] = files[os.path.normpath(entry.linkname)]
                    file.links += 1
                elif not entry.isdir():
                    files[os.path.normpath(entry.name)] = File(bytearray(archive.extractfile(entry).read()))
        prefix = f"data/{directory}/"
        return {name.removeprefix(prefix): file for name, file in files.items() if name.startswith(prefix)}


class Writer:
    """A launch that runs a program of writers.py, such as `transfers('/served/base', 1)`."""

    def __init__(self, host: Host, program: str, is_served: bool = True, per_second: int = 0) -> None:
        directory = host.lab.directory / f"progress-{next(host.numbers)}"
        host.lab.make_directory(directory)
        with open(directory / "count", "w+b") as file:
            file.truncate(8)
            os.fchmod(file.fileno(), 0o666)
            self.progress = memoryview(mmap.mmap(file.fileno(), 8)).cast("Q")
        self.launch = host.start("data:/served", f"{directory}:/progress", is_served=is_served)
        if is_served:
            self.launch.require_served()
        self.launch.ask(f"{IMPORT}; loop = writers.Loop(writers.{program}, '/progress/count', {per_second})")

    @property
    def count(self) -> int:
        return self.progress[0]

    def await_operations(self, count: int = 100) -> None:
        wanted = self.count + count
        if not wait_for(lambda: self.count >= wanted or self.launch.ask("loop.thread.ends_within(0)"), TIMEOUT):
            raise Mismatch(f"the writer is stuck after {self.count} operations")

    def stop(self, may_pause: bool = False) -> dict:
        """Raises the error of any failed operation."""
        result = self.launch.ask("loop.stop()")
        if not may_pause:
            expect("the number of times that the program was stopped", result["stops"], 0)
        self.launch.finish()
        return result


class MixedWriter(Writer):
    def __init__(self, host: Host, seed: int, small_files: int = 20, is_served: bool = True) -> None:
        self.directory = f"seed-{seed}"
        self.below = host.below() / self.directory
        self.history = History(seed, small_files)
        super().__init__(host, f"mixed('/served/{self.directory}', {seed}, {small_files})", is_served)

    def judge(self, backup: Backup) -> None:
        if problem := self.history.advance_to(backup.files(self.directory), *backup.ranges[self]):
            raise Mismatch(f"{self.directory} in a backup: {problem}\n{backup.output}")

    def judge_final_files(self) -> None:
        paths = {str(path.relative_to(self.below)): path for path in self.below.glob("*/*")}
        files = {name: File(bytearray(path.read_bytes()), path.stat().st_nlink) for name, path in paths.items()}
        if problem := self.history.advance_to(files, self.count, self.count):
            raise Mismatch(f"{self.directory} after the launch: {problem}")


def back_up_repeatedly(host: Host, rounds: int, *writers: MixedWriter, may_pause: bool = False) -> list[dict]:
    for _ in range(rounds):
        for writer in writers:
            writer.await_operations()
        backup = Backup(host, *writers).require_success(may_pause)
        # The writers would otherwise get further ahead of their models with each round.
        for writer in writers:
            writer.launch.ask("loop.may_run.clear()")
        for writer in writers:
            writer.judge(backup)
        for writer in writers:
            writer.launch.ask("loop.may_run.set()")
    results = [writer.stop(may_pause) for writer in writers]
    for writer in writers:
        writer.judge_final_files()
    return results


@check
def busy_backups(host: Host) -> None:
    back_up_repeatedly(host, 2, MixedWriter(host, 1))


@check
def many_backups(host: Host) -> None:
    back_up_repeatedly(host, 20, MixedWriter(host, 2, small_files=200), MixedWriter(host, 3))


@check
def many_files_backups(host: Host) -> None:
    """From 20,000 files on, a scan visits only the names that its directory watches report."""
    back_up_repeatedly(host, 5, MixedWriter(host, 4, small_files=24_000))


@check
def direct_writer(host: Host) -> None:
    """The server can't hold back a launch that bypasses it, so both programs have to be paused."""
    # The direct launch comes first, because a later launch would join the server that already has the volume.
    direct = MixedWriter(host, 6, is_served=False)
    direct.await_operations(1)
    results = back_up_repeatedly(host, 1, MixedWriter(host, 5), direct, may_pause=True)
    expect("whether each program was paused", [result["stops"] > 0 for result in results], [True, True])


@check
def killed_during_backup(host: Host) -> None:
    """Kills the server before each request of a snapshot in turn."""
    for fatal in itertools.count():
        writer = MixedWriter(host, 10 + fatal)
        writer.await_operations(1000)
        server, kinds = host.server(), []

        def before(kind: int, server=server, kinds=kinds, fatal=fatal) -> None:
            kinds.append(kind)
            if len(kinds) > fatal or kind == THAW:
                server.send(signal.SIGKILL)
                server.ends_within(TIMEOUT)

        with relayed(host, before):
            backup = Backup(host, writer)
        expect(f"whether the server was killed, after the requests {kinds}", server.ends_within(0), True)
        writer.launch.wait()
        if backup.code == 0:
            writer.judge(backup)
        else:
            expect(f"the exit code and the file after {backup.output}", (backup.code, backup.path.exists()), (1, False))
        if THAW in kinds:
            return


def start_call(launch: Launch, call: str) -> str:
    """Starts a call in another thread of the program, and returns the variable that holds the thread."""
    name = f"call{next(launch.host.numbers)}"
    launch.ask(f"{IMPORT}; {name} = writers.Background({call})")
    return name


def start_held_write(host: Host, launch: Launch, text: str) -> str:
    """Writes to the descriptor `file` of a frozen volume."""
    before = (host.below() / "file").read_text()
    call = start_call(launch, f"os.pwrite, file, b{text!r}, 0")
    expect("whether a write has ended during the freeze", launch.ask(f"{call}.ends_within({MOMENT})"), False)
    expect("the frozen file", (host.below() / "file").read_text(), before)
    return call


def expect_written(host: Host, launch: Launch, call: str, text: str) -> None:
    expect("whether the write has ended after the freeze", launch.ask(f"{call}.ends_within({TIMEOUT / 2})"), True)
    expect("the file after the freeze", (host.below() / "file").read_text(), text)


def launch_with_file(host: Host) -> Launch:
    launch = host.launch()
    launch.ask("file = os.open('/served/file', os.O_CREAT | os.O_RDWR)")
    return launch


@check
def frozen_calls(host: Host) -> None:
    # The kernel locks a file or a directory during a change, so each call has its own directory.
    changes = {
        "write": "os.write, file, b'new'",
        "direct": "os.write, os.open(path, os.O_WRONLY | os.O_DIRECT), mmap.mmap(-1, 4096)",
        "truncate": "os.ftruncate, file, 1",
        "open": "os.open, path, os.O_WRONLY | os.O_TRUNC",
        "punch": "system.fallocate, file, system.PUNCH_HOLE | system.KEEP_SIZE, 0, 2",
        "chmod": "os.chmod, path, 0o600",
        "utime": "os.utime, path, (1, 1)",
        "setxattr": "os.setxattr, path, 'user.new', b''",
        "removexattr": "os.removexattr, path, 'user.old'",
        "create": "os.open, path + '2', os.O_CREAT",
        "mkdir": "os.mkdir, path + '2'",
        "mkfifo": "os.mkfifo, path + '2'",
        "symlink": "os.symlink, path, path + '2'",
        "link": "os.link, path, path + '2'",
        "rename": "os.rename, path, path + '2'",
        "unlink": "os.unlink, path",
        "rmdir": "os.rmdir, path + '.d'",
        "msync": "system.libc.msync, writers.stored_address(file, b'new'), 3, 4",
    }
    launch = host.launch("data", "other:/other")
    for name in (*changes, "idle"):
        path = f"/served/{name}/file"
        launch.ask(f"os.makedirs('{path}.d')")
        launch.write(path, "old")
        launch.ask(f"os.setxattr({path!r}, 'user.old', b'')")
    before = trees.describe(str(host.below()))
    with Freeze(host) as freeze:
        calls = {}
        for name, call in changes.items():
            launch.ask(f"path = '/served/{name}/file'; file = os.open(path, os.O_RDWR)")
            calls[name] = start_call(launch, call)
        launch.ask(f"{calls['msync']}.ends_within({MOMENT})")
        launch.ask("file = os.open('/served/idle/file', os.O_RDWR); os.fsync(file); os.fdatasync(file)")
        launch.ask("os.fsync(os.open('/served/idle', os.O_RDONLY))")
        # Without its cached pages, the kernel has to ask the server.
        launch.ask("os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)")
        expect("a read during the freeze", launch.read("/served/idle/file"), "old")
        expect("a listing during the freeze", launch.ask("sorted(os.listdir('/served/idle'))"), ["file", "file.d"])
        launch.write("/other/file", "new")
        expect("the other volume", (host.below("other") / "file").read_text(), "new")
        ended = [name for name, call in calls.items() if launch.ask(f"{call}.ends_within(0)")]
        expect("the calls that have ended during the freeze", ended, [])
        expect(
            "the change of the frozen volume", trees.first_difference(before, trees.describe(str(host.below()))), None
        )
        freeze.thaw()
    for name, call in calls.items():
        expect(f"whether {name} has ended after the freeze", launch.ask(f"{call}.ends_within({TIMEOUT / 2})"), True)
    after = trees.describe(str(host.below()))
    changed = {path.partition("/")[0] for path in {*before, *after} if before.get(path) != after.get(path)}
    expect("the calls without an effect", set(changes) - changed, set())


@check
def freeze_ends(host: Host) -> None:
    launch = launch_with_file(host)
    began = time.monotonic()
    with Freeze(host, 2 * MOMENT) as freeze:
        expect_written(host, launch, start_call(launch, "os.pwrite, file, b'1', 0"), "1")
        expect("whether the write has waited for the deadline", time.monotonic() - began > 1.9 * MOMENT, True)
        freeze.thaw(was_frozen=False)
    # The write has to wait for both freezes, although the server parks it with only one of them.
    with Freeze(host) as first, Freeze(host):
        call = start_held_write(host, launch, "2")
        first.thaw()
        expect(
            "whether the write has ended during the second freeze", launch.ask(f"{call}.ends_within({MOMENT})"), False
        )
    expect_written(host, launch, call, "2")


@check
def frozen_launches(host: Host) -> None:
    first = launch_with_file(host)
    first.write("/served/idle", "old")
    with Freeze(host) as freeze:
        call = start_held_write(host, first, "1")
        second = launch_with_file(host)
        expect("a file in a launch that started during the freeze", second.read("/served/idle"), "old")
        second.finish()
        freeze.thaw()
    expect_written(host, first, call, "1")
    # The server drops its caches when the last launch ends, and again when the next one starts.
    with Freeze(host) as freeze:
        first.finish()
        last = launch_with_file(host)
        start_held_write(host, last, "2")
        # The kernel lets a killed thread wait for a request that the server has read, so the end may follow the thaw.
        last.process.stdin.write(b"os.kill(os.getpid(), 9)\n")
        wait_for(lambda: last.process.poll() is not None, MOMENT)
        freeze.thaw()
    expect("the exit code of a killed program", last.wait(), -signal.SIGKILL)
    host.launch().write("/served/file", "3")


@check
def sqlite_backups(host: Host) -> None:
    writer = Writer(host, "transfers('/served/base', 1)")
    directory = host.lab.directory / "restored"
    for _ in range(15):
        writer.await_operations()
        backup = Backup(host, writer).require_success()
        with tarfile.open(backup.path) as archive:
            archive.extractall(directory)
        with contextlib.closing(sqlite3.connect(directory / "data/base")) as base:
            expect("integrity_check", base.execute("PRAGMA integrity_check").fetchall(), [("ok",)])
            expect("the sum of all balances", base.execute("SELECT sum(balance) FROM accounts").fetchone(), (0,))
            commits = base.execute("SELECT number FROM commits").fetchone()[0]
        first, last = backup.ranges[writer]
        expect(f"whether {commits} commits are between {first} and {last}", first <= commits <= last, True)
        shutil.rmtree(directory)
    writer.stop()


def judge_pages(backup: Backup, writer: Writer, seed: int, pages: int) -> None:
    """Compares the file of `random_pages` with the prefix that ends at the file's highest stamp."""
    found = []
    with tarfile.open(backup.path) as archive:
        file = archive.extractfile(next(entry for entry in archive if entry.isfile()))
        while page := file.read(PAGE):
            found.append(int.from_bytes(page[:4], "little"))
            expect("a page", page, stamp(found[-1], PAGE))
    count, (first, last) = max(found), backup.ranges[writer]
    expect(f"whether {count} writes are between {first} and {last}", first <= count <= last, True)
    wanted = [0] * pages
    for number, page in enumerate(itertools.islice(page_numbers(seed, pages), count), 1):
        wanted[page] = number
    expect("the number of pages", len(found), pages)
    expect("the pages with other stamps", [page for page in range(pages) if found[page] != wanted[page]], [])


@check
def large_file_backup(host: Host) -> None:
    size, seed, path = 4 << 30, 1, host.below() / "large"
    launch = host.launch()
    launch.write("/served/large", "")
    launch.finish()
    try:
        with open(path, "wb") as file:
            file.writelines(itertools.repeat(stamp(0, 1 << 20), size >> 20))
            os.fsync(file.fileno())
        writer = Writer(host, f"random_pages('/served/large', {seed})", per_second=3000)
        writer.await_operations()
        backup = Backup(host, writer).require_success()
        stall = writer.stop()["longest"]
        judge_pages(backup, writer, seed, size // PAGE)
    finally:
        for large in (path, host.lab.directory / "a/backup.tar"):
            large.unlink(missing_ok=True)
    # The stall is a result of its own, in the format of inside.py, so that `run` prints it.
    problem = "a write has waited for more than a second" if stall >= 1 else None
    print(json.dumps([f"large-file-backup's stall of {stall * 1000:.0f} ms", stall, problem, None, {}]), flush=True)


@check
def restored_backup(host: Host) -> None:
    """The server outlives the last launch, so a restore usually meets a running server."""
    launch = host.launch()
    launch.write("/served/file", "old")
    backup = Backup(host).require_success()
    launch.write("/served/file", "new")
    launch.finish()
    host.lab.mesh("a", "volume", "restore", f"{host.namespace}/data", str(backup.path))
    expect("the restored file", host.launch().read("/served/file"), "old")


BRIEF = ["busy-backups", "direct-writer", "frozen-calls", "freeze-ends", "frozen-launches", "restored-backup"]
LONG = ["many-backups", "many-files-backups", "killed-during-backup", "sqlite-backups", "large-file-backup"]
