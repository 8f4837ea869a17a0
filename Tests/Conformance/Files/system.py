"""System calls that Python lacks, and the users who make the calls."""

import contextlib
import ctypes
import errno
import os
import struct
import time

libc = ctypes.CDLL(None, use_errno=True)
AT_FDCWD = -100
CLOCK_REALTIME_COARSE = 5
RENAME_NOREPLACE, RENAME_EXCHANGE = 1, 2
KEEP_SIZE, PUNCH_HOLE, COLLAPSE_RANGE, ZERO_RANGE, INSERT_RANGE = 1, 2, 8, 16, 32
ACCESS_ACL, DEFAULT_ACL = "system.posix_acl_access", "system.posix_acl_default"

# Each user has a primary group and supplementary groups. The last one's primary group is supplementary for another.
USERS = {0: (0, []), 1001: (1001, [2001]), 1002: (1002, [2001, 2002]), 1003: (2002, [])}
GROUPS = (0, 1001, 1002, 2001, 2002)


def checked(result: int) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def rename(source: str, target: str, flags: int) -> None:
    checked(libc.renameat2(AT_FDCWD, os.fsencode(source), AT_FDCWD, os.fsencode(target), flags))


def fallocate(descriptor: int, mode: int, offset: int, length: int) -> None:
    checked(libc.fallocate(descriptor, mode, ctypes.c_long(offset), ctypes.c_long(length)))


def link_descriptor(descriptor: int, path: str) -> None:
    follow = 0x400
    checked(libc.linkat(AT_FDCWD, b"/proc/self/fd/%d" % descriptor, AT_FDCWD, os.fsencode(path), follow))


def file_system_type(path: str) -> int:
    buffer = ctypes.create_string_buffer(256)
    checked(libc.statfs(os.fsencode(path), buffer))
    return struct.unpack_from("l", buffer)[0]


def watch(path: str) -> int:
    """Returns an inotify descriptor for writes, attributes, renames, creations and removals in a directory."""
    descriptor = checked(libc.inotify_init1(os.O_NONBLOCK))
    checked(libc.inotify_add_watch(descriptor, os.fsencode(path), 0x3CE))
    return descriptor


def events(descriptor: int) -> list[str]:
    found = []
    with contextlib.suppress(BlockingIOError):
        data = os.read(descriptor, 1 << 16)
        while data:
            _, mask, _, length = struct.unpack_from("iIII", data)
            found.append(f"{mask:#x} {data[16 : 16 + length].rstrip(bytes(1)).decode()}")
            data = data[16 + length :]
    return found


def data_ranges(descriptor: int) -> list[tuple[int, int]]:
    ranges, end = [], 0
    while True:
        try:
            start = os.lseek(descriptor, end, os.SEEK_DATA)
        except OSError as error:
            if error.errno == errno.ENXIO:
                return ranges
            raise
        end = os.lseek(descriptor, start, os.SEEK_HOLE)
        assert end > start, f"SEEK_DATA and SEEK_HOLE both return {start}"
        ranges.append((start, end))


def acl(owner: int, user: tuple | None, group: int, named_group: tuple | None, mask: int, others: int) -> bytes:
    """Encodes an ACL. `user` and `named_group` are pairs of an id and its permissions."""
    nobody = 0xFFFFFFFF
    entries = [(1, owner, nobody), (4, group, nobody), (32, others, nobody)]
    entries += [(tag, entry[1], entry[0]) for tag, entry in ((2, user), (8, named_group)) if entry]
    if user or named_group:
        entries.append((16, mask, nobody))
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in sorted(entries))


def await_tick() -> None:
    """Waits until a file's new times would differ from all earlier ones. Files get their times from a coarse clock."""
    now = time.time_ns()
    while time.clock_gettime_ns(CLOCK_REALTIME_COARSE) <= now:
        time.sleep(0.001)


def available_users() -> list[int]:
    """Without subordinate ids, a workload has only its root."""
    with open("/proc/self/uid_map") as file:
        count = sum(int(line.split()[2]) for line in file)
    return list(USERS) if count > max(USERS) else [0]


@contextlib.contextmanager
def acting_as(user: int):
    if user == 0:
        yield
        return
    group, groups = USERS[user]
    os.setgroups(groups)
    os.setresgid(group, group, 0)
    os.setresuid(user, user, 0)
    try:
        yield
    finally:
        os.setresuid(0, 0, 0)
        os.setresgid(0, 0, 0)
        os.setgroups([])
