"""Fixed sequences of calls, for the cases that a seed would rarely or never reach.

A scenario runs in each directory as its working directory. It yields a title and an observation, and for an
observation that may differ also the name of an entry in differences.py.
"""

import ctypes
import fcntl
import itertools
import mmap
import os
import shutil
import stat
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import system
import trees
from calls import BLOCK, noise, opened, untimed
from differences import Mismatch, judge
from seeds import make_sides
from trees import attempt, content, digest

SCENARIOS = {}
CREATE = os.O_CREAT | os.O_RDWR
# This is cap_net_bind_service=ep.
CAPABILITIES = struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0)


def scenario(function):
    SCENARIOS[function.__name__.replace("_", "-")] = function
    return function


def compare(name: str) -> list[str]:
    observations = []
    for side in make_sides(name):
        os.chdir(side.root)
        observations.append(list(SCENARIOS[name]()))
    os.chdir("/")
    problems = []
    for (title, plain, *entry), (_, served, *_) in zip(*observations, strict=True):
        try:
            judge(title, plain, served, *entry)
        except Mismatch as mismatch:
            problems.append(str(mismatch))
    if problems:
        raise Mismatch("\n".join(problems))
    return []


@scenario
def file_system():
    yield "type", system.file_system_type("."), "statfs type"
    found = os.statvfs(".")
    yield "sizes", (found.f_bsize, found.f_frsize, found.f_blocks, found.f_files, found.f_namemax)
    yield "flags", found.f_flag & (os.ST_RDONLY | os.ST_NOEXEC | os.ST_NOSUID)
    Path("source").write_bytes(noise(2 * BLOCK, 0))
    yield "block size", os.stat("source").st_blksize
    with opened("source", os.O_RDWR) as source, opened("clone", CREATE) as clone:
        requests = {
            "FICLONE": (clone, 0x40049409, source),
            "FS_IOC_FIEMAP": (source, 0xC020660B, struct.pack("QQIIII", 0, BLOCK, 0, 0, 0, 0)),
            "FS_IOC_GETFLAGS": (source, 0x80086601, bytes(8)),
        }
        for name, request in requests.items():
            yield name, attempt(lambda request=request: fcntl.ioctl(*request) is not None), "ioctl"
    yield "cp", subprocess.run(["cp", "--reflink=auto", "source", "clone"], check=False).returncode
    with opened("source", os.O_RDONLY | os.O_DIRECT) as file:
        data = attempt(os.pread, file, 100, 7)
        yield "unaligned read", "correct" if data == content("source")[7:107] else data, "O_DIRECT alignment"
    for mode in (system.COLLAPSE_RANGE, system.INSERT_RANGE):
        with opened("shifted", CREATE) as file:
            os.write(file, noise(3 * BLOCK, 0))
            result = attempt(system.fallocate, file, mode, BLOCK, BLOCK)
            yield f"fallocate with mode {mode}", result, "shifted ranges"
        os.unlink("shifted")


@scenario
def times():
    Path("file").write_bytes(noise(BLOCK, 0))
    for pair in ((1, 2), (-(10**18), -1), (2**31 * 10**9 + 1, 2**32 * 10**9 + 999_999_999)):
        os.utime("file", ns=pair)
        yield f"set to {pair}", (os.stat("file").st_atime_ns, os.stat("file").st_mtime_ns)
    os.utime("file", ns=(1, 2))
    for option in ("-a", "-m"):
        subprocess.run(["touch", option, "--date=@5", "file"], check=True)
        yield f"touch {option}", (os.stat("file").st_atime_ns, os.stat("file").st_mtime_ns)
    content("file")
    yield "a read changes atime", os.stat("file").st_atime != 5, "atime"
    with opened("file", os.O_RDWR) as file, mmap.mmap(file, BLOCK) as memory:
        memory[0] = 1
        memory.flush()
        yield "a store and msync change mtime", os.stat("file").st_mtime != 5


def layout(path: str) -> dict:
    with opened(path, os.O_RDONLY) as file:
        return {"size": os.fstat(file).st_size, "data": system.data_ranges(file)}


@scenario
def holes():
    part = 1 << 16
    with opened("sparse", os.O_CREAT | os.O_WRONLY) as file:
        for number in (1, 4, 5, 6, 40):
            os.pwrite(file, noise(part, number), number * part)
        os.ftruncate(file, 64 * part)
        system.fallocate(file, system.PUNCH_HOLE | system.KEEP_SIZE, 5 * part, part)
        os.fsync(file)
        yield "open for writing", layout("sparse")
    yield "closed", layout("sparse")
    yield "the holes take no space", os.stat("sparse").st_blocks * 512 < 6 * part
    with opened("sparse", os.O_RDWR) as file, mmap.mmap(file, 0) as memory:
        yield "mapped", layout("sparse"), "holes of an open file"
        memory[20 * part] = 1
        yield "a store is data", any(start <= 20 * part < end for start, end in layout("sparse")["data"])
        subprocess.run(["cp", "--sparse=always", "sparse", "copy"], check=True)
        yield "a copy has the store", digest(content("copy"))
    os.utime("sparse")
    with opened("huge", CREATE) as file:
        os.pwrite(file, b"end", 5 << 32)
        yield "beyond 4 GiB", (os.fstat(file).st_size, os.pread(file, 9, (5 << 32) - 2))
        yield "beyond the largest size", attempt(os.pwrite, file, b"x", 2**63 - 2)
    os.unlink("huge")


@scenario
def names():
    odd = (b"\xff\xfe\x80", b"n" * 255, b"n" * 256, b"n" * 1025, bytes(range(1, 47)), b" ", b"...", b".fuse_hidden0")
    for name in odd:
        yield f"stat {name!a:.20}", attempt(lambda name=name: untimed(os.stat(name)))
        yield f"mkdir {name!a:.20}", (attempt(os.mkdir, name), attempt(os.rmdir, name))
        yield f"symlink {name!a:.20}", (attempt(os.symlink, name, name), attempt(os.readlink, name))
        yield f"rename {name!a:.20}", attempt(os.rename, name, name + b"2")
    yield "list", sorted(os.listdir(b"."))
    # The whole path is longer than PATH_MAX, so the server can't open the file by one path.
    top = os.getcwd()
    for _ in range(20):
        os.mkdir("d" * 250)
        os.chdir("d" * 250)
    Path("deep").write_text("deep")
    use_other_files(top)
    yield "a deep file", (attempt(content, "deep"), attempt(os.listdir))
    os.chdir(top)
    shutil.rmtree("d" * 250)


def use_other_files(root: str) -> None:
    trees.describe(f"{root}/../others")


@scenario
def large_directory():
    names = [f"{number}-" + "x" * (number % 200) for number in range(1500)]
    for name in names:
        os.mknod(name)
    yield "list", digest("/".join(sorted(os.listdir())).encode())
    with opened(".", os.O_DIRECTORY) as directory:
        first = len(os.listdir(directory))
        os.mkdir("later")
        yield "list again after a rewind", (first, len(os.listdir(directory)))
        os.rmdir("later")
    seen = []
    with os.scandir() as entries:
        for entry in entries:
            seen.append(entry.name)
            os.unlink(entry.name)
    yield "remove while listing", (sorted(seen) == sorted(names), os.listdir())


@scenario
def many_files():
    top, numbers = os.getcwd(), range(400)
    for number in numbers:
        os.makedirs(f"old/{number}")
    files = [os.open(f"old/{number}/file", CREATE) for number in numbers]
    paths = [os.open(f"old/{number}", os.O_PATH) for number in numbers]
    os.rename("old", "new")
    for number in numbers:
        if number % 3 == 0:
            os.link(f"new/{number}/file", f"new/{number}/second")
        if number % 3 != 1:
            os.unlink(f"new/{number}/file")
    use_other_files(top)
    for number, file, path in zip(numbers, files, paths, strict=True):
        os.write(file, b"%d" % number)
        os.fchmod(file, 0o600)
        yield f"file {number}", (os.pread(file, 9, 0), untimed(os.fstat(file)), os.listdir(f"/proc/self/fd/{path}"))
        os.close(file)
        os.close(path)


@scenario
def removed_files():
    top = os.getcwd()
    for name in ("unlinked", "replaced", "first", "new"):
        Path(name).write_text(name)
    os.link("first", "second")
    os.symlink("target", "link")
    os.mkdir("directory")
    held = {name: os.open(name, os.O_PATH | os.O_NOFOLLOW) for name in ("unlinked", "replaced", "first", "link")}
    os.rename("new", "replaced")
    for name in ("unlinked", "first", "link"):
        os.unlink(name)
    os.chdir("directory")
    os.rmdir("../directory")
    use_other_files(top)
    yield "removed working directory", attempt(lambda: untimed(os.stat(".")))
    yield "calls in it", [attempt(os.getcwd), attempt(os.listdir), attempt(os.mkdir, "a"), attempt(os.chmod, ".", 0)]
    yield "its parent", attempt(os.path.samefile, "..", top)
    yield "removed link", attempt(os.readlink, "", dir_fd=held["link"])
    for name, file in held.items():
        yield f"status of {name}", attempt(lambda file=file: untimed(os.fstat(file)))
        yield f"content of {name}", attempt(content, f"/proc/self/fd/{file}")
        os.close(file)


@scenario
def set_id_bits():
    changes = {
        "write": lambda file: os.write(file, b"x"),
        "empty write": lambda file: os.write(file, b""),
        "ftruncate": lambda file: os.ftruncate(file, 1),
        "O_TRUNC": lambda file: os.close(os.open(f"/proc/self/fd/{file}", os.O_WRONLY | os.O_TRUNC)),
        "fallocate": lambda file: system.fallocate(file, 0, 0, BLOCK),
        "copy_file_range": lambda file: os.copy_file_range(file, file, 2, 0, 10),
        "chown": lambda file: os.fchown(file, -1, -1),
        "chgrp": lambda file: os.fchown(file, -1, 1001),
        "chmod": lambda file: os.fchmod(file, 0o2755),
        "ACL": lambda file: os.setxattr(file, system.ACCESS_ACL, system.acl(7, (0, 7), 7, None, 7, 7)),
    }
    users = system.available_users()
    for (name, change), user, mode in itertools.product(changes.items(), users, (0o6777, 0o6767)):
        with opened("file", CREATE) as file:
            os.write(file, b"content")
            attempt(os.fchown, file, 1001, 2002)
            os.fchmod(file, mode)
            with system.acting_as(user):
                result = attempt(change, file)
            entry = "empty chown" if name == "chown" else None
            yield f"{name} of {mode:o} as {user}", (result, stat.filemode(os.stat("file").st_mode)), entry
        os.unlink("file")
    for user in users:
        os.mknod(f"closed-{user}")
        attempt(os.chown, f"closed-{user}", 1001, 2002)
        os.chmod(f"closed-{user}", 0o6777)
        with system.acting_as(user):
            yield f"chown of a closed file as {user}", attempt(os.chown, f"closed-{user}", -1, -1)
    for name in ("write", "ftruncate", "chown"):
        with opened(name, CREATE) as file:
            yield "set capabilities", attempt(os.setxattr, file, "security.capability", CAPABILITIES)
            changes[name](file)
            yield f"capabilities after {name}", os.listxattr(file)


@scenario
def mapped_privileges():
    """Unlike a write, the writeback of a mapping keeps a file's set-id bits and capabilities."""
    with opened("file", CREATE) as file:
        os.ftruncate(file, BLOCK)
        with mmap.mmap(file, BLOCK) as memory:
            memory[0] = 1
            os.fchmod(file, 0o6755)
            attempt(os.setxattr, file, "security.capability", CAPABILITIES)
            memory.flush()
    yield "mode", stat.filemode(os.stat("file").st_mode)
    yield "attributes", os.listxattr("file")


@scenario
def supplementary_groups():
    """The kernel tells a FUSE server only the caller's primary group."""
    os.mkdir("shared")
    attempt(os.chown, "shared", 0, 2001)
    os.chmod("shared", 0o2770)
    for user in system.available_users():
        with system.acting_as(user):
            yield f"mkdir as {user}", attempt(os.mkdir, f"shared/directory-{user}")
            yield f"create as {user}", attempt(lambda user=user: os.close(os.open(f"shared/{user}", CREATE, 0o2775)))
    os.chmod("shared", 0o2777)
    for user in system.available_users():
        with system.acting_as(user):
            os.mknod(f"shared/node-{user}", 0o2775)
    yield "tree", trees.describe(".")


@scenario
def large_attributes():
    Path("file").touch()
    for length in (3000, 65536, 65537):
        yield f"{length} bytes", attempt(os.setxattr, "file", "user.large", noise(length, 0))
    yield "size", system.libc.getxattr(b"file", b"user.large", None, 0)
    small = ctypes.create_string_buffer(4)
    yield "small buffer", attempt(system.checked, system.libc.getxattr(b"file", b"user.large", small, 4))
    yield "small list", attempt(system.checked, system.libc.listxattr(b"file", small, 4))


@scenario
def executables():
    shutil.copy("/usr/bin/cat", "cat")
    with subprocess.Popen(["./cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        yield "open a running program", attempt(os.open, "cat", os.O_WRONLY)
        os.unlink("cat")
        yield "output", process.communicate(b"text")[0]
    shutil.copy("/usr/bin/id", "id")
    user = system.available_users()[-1]
    for mode in (0o711, 0o4755, 0o700):
        os.chmod("id", mode)
        yield f"mode {mode:o}", attempt(subprocess.check_output, ["./id", "-u"], user=user)


@scenario
def concurrent_calls():
    def work(number: int) -> None:
        for turn in range(60):
            with opened("log", os.O_CREAT | os.O_WRONLY | os.O_APPEND) as file:
                os.write(file, b"%d %d\n" % (number, turn))
            Path(f"new-{number}").write_bytes(bytes([number]) * 5000)
            os.rename(f"new-{number}", "current")
            data = attempt(content, "current")
            if len(data) != 5000 or len(set(data)) != 1:
                torn.append(data[:20])

    torn = []
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(work, range(4)))
    yield "appended lines", digest(b"".join(sorted(content("log").splitlines())))
    yield "reads of a replaced file", torn
    os.unlink("log")
    os.unlink("current")
