"""Checks of the server's start, its end, and its sharing between launches."""

import os
import shutil
import signal
import tarfile
from io import BytesIO
from pathlib import Path

from board import wait_for
from differences import Mismatch
from host import FUSE, TIMEOUT, Host, Launch, expect, make_fuse_device
from lab import execute

CHECKS = {}


def check(function):
    CHECKS[function.__name__.replace("_", "-")] = function
    return function


def failure(launch: Launch, call: str):
    """Returns the error's name for a function and its arguments, such as `os.mkdir, 'a'`."""
    return launch.ask(f"trees.attempt({call})")


def server_count() -> int:
    """Counts the servers in the job's process namespace."""
    lines = execute(["ps", "-e", "-o", "args="]).splitlines()
    return sum("volume-server" in line.split() for line in lines)


@check
def sharing(host: Host) -> None:
    first = host.launch()
    server = host.server()
    second = host.launch()
    expect("the server of the second launch", host.server().pid, server.pid)
    expect("a missing file", failure(second, "os.stat, '/served/file'"), "ENOENT")
    second.ask("watch = system.watch('/served')")
    first.write("/served/file", "first")
    expect("inotify events", second.ask("system.events(watch)"), ["0x100 file", "0x2 file", "0x8 file"])
    expect("the other launch's write", second.read("/served/file"), "first")
    expect("the file below the mount", (host.below() / "file").read_text(), "first")
    for launch in (first, second):
        launch.ask("file = os.open('/served/file', os.O_RDWR); memory = mmap.mmap(file, 5)")
    first.ask("memory[:] = b'store'")
    expect("the other launch's store", second.ask("[memory[:].decode(), os.read(file, 9).decode()]"), ["store"] * 2)
    for function in ("flock", "lockf"):
        lock = f"fcntl.{function}, file, fcntl.LOCK_EX | fcntl.LOCK_NB"
        expect(f"the first {function}", failure(first, lock), None)
        expect(f"the second {function}", failure(second, lock), "EAGAIN")
    first.finish()
    second.ask("fcntl.flock(file, fcntl.LOCK_EX); fcntl.lockf(file, fcntl.LOCK_EX); memory[:1] = b'S'")
    second.finish()
    expect("stores without msync, after the launches", (host.below() / "file").read_text(), "Store")


@check
def simultaneous_starts(host: Host) -> None:
    launches = [host.start("data:/served") for _ in range(3)]
    devices = {launch.require_served().ask("os.stat('/served').st_dev") for launch in launches}
    expect("the number of file systems", len(devices), 1)
    wait_for(lambda: server_count() <= 1, 10)
    expect("the number of servers", server_count(), 1)


@check
def read_only(host: Host) -> None:
    writer = host.launch()
    writer.write("/served/file", "old")
    reader = host.start("data:/served:ro").require_served()
    expect("the file", reader.read("/served/file"), "old")
    for call in ("os.open, '/served/file', os.O_WRONLY", "os.mkdir, '/served/new'", "os.chmod, '/served/file', 0"):
        expect(call, failure(reader, call), "EROFS")
    writer.write("/served/file", "newer")
    expect("the changed file", reader.read("/served/file"), "newer")


@check
def separate_volumes(host: Host) -> None:
    """Two volumes share the server's file system, but a program sees them as separate mounts."""
    launch = host.launch("data", "other:/other").require_served("/other")
    launch.write("/served/file", "text")
    for function in ("rename", "link"):
        expect(function, failure(launch, f"os.{function}, '/served/file', '/other/file'"), "EXDEV")
    expect("the volume's parent", launch.ask("os.path.samefile('/served/..', '/')"), True)
    expect("the other volume", launch.ask("os.listdir('/other')"), [])


@check
def seeding(host: Host) -> None:
    files = {"served": (1001, 2001, 0o2750), "served/inner": (1002, 0, 0o700), "served/inner/file": (1003, 2002, 0o640)}
    path = shutil.copy(host.lab.stage / "image.tar", host.lab.directory / "seeded.tar")
    with tarfile.open(path, "a") as archive:
        for name, fields in files.items():
            entry = tarfile.TarInfo(name)
            entry.uid, entry.gid, entry.mode = fields
            entry.type, entry.size = (tarfile.REGTYPE, 4) if name.endswith("file") else (tarfile.DIRTYPE, 0)
            archive.addfile(entry, BytesIO(b"seed"))
    host.lab.mesh("a", "image", "import", str(path), "localhost/seeded:1")
    # The kernel has cached the empty volume by the time that an image has files for it.
    earlier = host.launch()
    expect("the empty volume", failure(earlier, "os.stat, '/served/inner'"), "ENOENT")
    earlier.finish()
    for volume in ("fresh", "data"):
        launch = host.start(f"{volume}:/served", image="localhost/seeded:1").require_served()
        for name, fields in files.items():
            launch.ask(f"found = os.stat('/{name}')")
            found = launch.ask("[found.st_uid, found.st_gid, found.st_mode & 0o7777]")
            expect(f"owner and mode of {name} in {volume}", found, list(fields))
        expect(f"the content in {volume}", launch.read("/served/inner/file"), "seed")


@check
def killed_server(host: Host) -> None:
    launches = [host.launch(), host.launch("other")]
    launches[0].write("/served/file", "written")
    server = host.server()
    server.send(signal.SIGKILL)
    for launch in launches:
        code = launch.wait()
        if code == 0 or "volume" not in launch.last_lines():
            raise Mismatch(f"the launch ended with {code}, and with the message {launch.last_lines()!r}")
    expect("the file in the next launch", host.launch().read("/served/file"), "written")


@check
def terminated_server(host: Host) -> None:
    launch = host.launch()
    server = host.server()
    server.send(signal.SIGTERM)
    launch.write("/served/file", "after the signal")
    expect("the file in a later launch", host.launch().read("/served/file"), "after the signal")
    expect("the server of that launch", host.server().pid, server.pid)
    launch.finish()


@check
def terminated_server_follows_last_launch(host: Host) -> None:
    launch = host.launch()
    server = host.server()
    server.send(signal.SIGTERM)
    launch.write("/served/file", "after the signal")
    launch.finish()
    expect("the server has ended before its idle time", server.ends_within(30), True)
    host.launch()


@check
def idle_server(host: Host) -> None:
    launch = host.launch()
    server = host.server()
    launch.finish()
    expect("the server has ended after 50 s", server.ends_within(50), False)
    expect("the server has ended after another minute", server.ends_within(TIMEOUT), True)
    host.launch()


@check
def replaced_project_directory(host: Host) -> None:
    launch = host.launch()
    launch.write("/served/file", "former")
    launch.finish()
    host.below().parent.rename(host.volumes.parent / "former-project")
    host.launch().write("/served/file", "new")
    expect("the file below the mount", (host.below() / "file").read_text(), "new")


@check
def changes_below(host: Host) -> None:
    host.launch("other")
    server = host.server()

    def look() -> dict:
        launch = host.launch()
        found = {name: launch.read(f"/served/{name}") for name in launch.ask("os.listdir('/served')")}
        found["has new"] = launch.ask("os.path.exists('/served/new')")
        found["mode"] = launch.ask("os.stat('/served/edited').st_mode & 0o777")
        launch.finish()
        return found

    def change(script: str) -> None:
        done = host.run("sh", "-ec", f"cd {host.below()}; {script}")
        expect(script, (done.returncode, done.stderr), (0, ""))

    host.launch().finish()
    change("for name in edited grown replaced removed; do printf old >$name; done")
    look()
    # The edit keeps the size and the time, so the file's status doesn't reveal it.
    change("touch -r edited new; printf NEW 1<>edited; touch -r new edited; chmod 600 edited; printf er >>grown")
    change("printf other >next; mv next replaced; rm removed")
    wanted = {"edited": "NEW", "grown": "older", "new": "", "replaced": "other", "has new": True, "mode": 0o600}
    expect("after edits", look(), wanted)
    change("cd ..; mv data former; mkdir data; printf restored >data/edited; rm -r former")
    expect("after a replacement", look(), {"edited": "restored", "has new": False, "mode": 0o644})
    expect("the server", host.server().pid, server.pid)


@check
def sqlite_below(host: Host) -> None:
    launch = host.launch()
    for mode in ("wal", "delete"):
        path = str(host.below() / mode)
        launch.ask(f"base = sqlite3.connect('/served/{mode}', isolation_level=None)")
        launch.ask(f"base.executescript('PRAGMA journal_mode = {mode}; CREATE TABLE rows (number)')")
        commits = "for number in range(10): base.execute('INSERT INTO rows VALUES (?)', [number])"
        launch.ask(commits)
        for statement in ("SELECT count(*) FROM rows", "DELETE FROM rows"):
            done = host.run("sqlite3", path, statement)
            if "database is locked" not in done.stderr:
                raise Mismatch(f"the host's {statement} in mode {mode} wasn't refused: {done.stdout}{done.stderr}")
        launch.ask(commits)
    # The last database is never closed, as after a crash.
    launch.ask("base = sqlite3.connect('/served/wal', isolation_level=None)")
    launch.ask(commits)
    launch.process.stdin.write(b"os._exit(0)\n")
    launch.finish()
    for mode, count in (("wal", 30), ("delete", 20)):
        query = "PRAGMA integrity_check; SELECT count(*) FROM rows"
        done = host.run("sqlite3", "-cmd", ".timeout 10000", str(host.below() / mode), query)
        expect(f"the database in mode {mode}", done.stdout + done.stderr, f"ok\n{count}\n")


@check
def no_device(host: Host) -> None:
    def expect_refusal(state: str) -> None:
        launch = host.start("data:/served")
        output = launch.process.communicate(b"'the program runs'\n", TIMEOUT)[0]
        expect(f"the output with {state} device", output, b"")
        if launch.wait() == 0 or str(FUSE) not in launch.last_lines():
            raise Mismatch(f"with {state} device the launch ended with {launch.wait()}: {launch.last_lines()!r}")

    try:
        if host.lab.user:
            FUSE.chmod(0o600)
            expect_refusal("an inaccessible")
        FUSE.unlink()
        expect_refusal("a missing")
    finally:
        FUSE.unlink(missing_ok=True)
        make_fuse_device()
    host.launch()


@check
def full_disk(host: Host) -> None:
    directory = host.below().parent
    expect("mkdir", host.run("mkdir", "-p", "-m", "700", str(directory)).stderr, "")
    owner = directory.stat()
    options = f"size=1m,nr_inodes=50,mode=700,uid={owner.st_uid},gid={owner.st_gid}"
    execute(["mount", "-t", "tmpfs", "-o", options, "tmpfs", str(directory)])
    launch = host.launch()
    launch.ask("file = os.open('/served/file', os.O_CREAT | os.O_RDWR)")
    count = launch.ask("os.write(file, b'x' * (2 << 20))")
    expect("the size after a short write", [launch.ask("os.fstat(file).st_size"), count <= 1 << 20], [count, True])
    expect("a write", failure(launch, "os.write, file, bytes(8192)"), "ENOSPC")
    expect("fallocate", failure(launch, "system.fallocate, file, 0, 0, 4 << 20"), "ENOSPC")
    expect("the free blocks", launch.ask("os.statvfs('/served').f_bavail"), 0)
    results = {failure(launch, f"os.mkdir, '/served/{number}'") for number in range(50)}
    expect("the results of mkdir", results, {None, "ENOSPC"})
    expect("the content", launch.ask("trees.content('/served/file').count(b'x')"), count)
    launch.ask("os.ftruncate(file, 0)")
    expect("a write after a truncation", failure(launch, "os.pwrite, file, bytes(8192), 0"), 8192)


@check
def no_variable(host: Host) -> None:
    launch = host.start("data:/served", is_served=False)
    launch.write("/served/file", "text")
    expect("the volume's device", launch.ask("os.stat('/served').st_dev"), os.stat(host.below()).st_dev)
    expect("the server's files", list(Path(host.volumes, ".servers").glob(f"{host.namespace}*")), [])
    expect("the number of servers", server_count(), 0)
