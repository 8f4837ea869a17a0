"""The calls that a seed draws from. Each runs once in the plain directory, and once in the served one.

The name of a parameter selects the method of `draws.Draw` that supplies its value. Paths are relative to the working
directory. Every call returns a value that has to be equal on both sides, or raises an OSError.
"""

import contextlib
import errno
import fcntl
import mmap
import os
import random
import socket
import stat
import struct

import system
from trees import attempt, digest, status

BLOCK = 4096
CALLS = {}


class Side:
    """A directory, with the descriptors and mappings that the calls hold in it."""

    def __init__(self, root: str) -> None:
        self.root = root
        self.files: dict[int, int] = {}
        self.mappings: dict[int, tuple[mmap.mmap, int, int]] = {}
        # A store changes a file's times at a page fault or at the writeback, so these inodes have no fixed times.
        self.stored: set[int] = set()

    def file(self, slot: int) -> int:
        if slot not in self.files:
            raise OSError(errno.EBADF, "the slot is empty")
        return self.files[slot]

    def close(self) -> None:
        for slot in list(self.mappings):
            unmap(self, slot)
        for slot in list(self.files):
            close(self, slot)


def call(weight: int):
    def register(function):
        CALLS[function] = weight
        return function

    return register


def untimed(found: os.stat_result) -> dict:
    return status(found, has_time=False)


def noise(length: int, salt: int) -> bytes:
    return random.Random(salt).randbytes(length)


@contextlib.contextmanager
def opened(path: str, flags: int, mode: int = 0o644):
    descriptor = os.open(path, flags | os.O_NONBLOCK, mode)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def keep(side: Side, slot: int, descriptor: int) -> dict:
    found = os.fstat(descriptor)
    if stat.S_ISFIFO(found.st_mode):
        os.close(descriptor)
    else:
        if slot in side.files:
            close(side, slot)
        side.files[slot] = descriptor
    return untimed(found)


@call(10)
def create(side, new_slot, new_path, create_flags, mode):
    return keep(side, new_slot, os.open(new_path, create_flags, mode))


@call(10)
def open_file(side, new_slot, file, open_flags):
    return keep(side, new_slot, os.open(file, open_flags))


@call(3)
def open_directory(side, new_slot, directory):
    return keep(side, new_slot, os.open(directory, os.O_DIRECTORY))


@call(2)
def open_unnamed(side, new_slot, directory, mode):
    return keep(side, new_slot, os.open(directory, os.O_TMPFILE | os.O_RDWR, mode))


@call(2)
def reopen(side, new_slot, slot, open_flags):
    return keep(side, new_slot, os.open(f"/proc/self/fd/{side.file(slot)}", open_flags))


@call(3)
def link_descriptor(side, slot, new_path):
    system.link_descriptor(side.file(slot), new_path)


@call(3)
def close(side, slot):
    os.close(side.file(slot))
    del side.files[slot]


@call(1)
def set_append(side, slot, switch):
    fcntl.fcntl(side.file(slot), fcntl.F_SETFL, os.O_APPEND * switch)


@call(8)
def write(side, slot, length, salt):
    return os.write(side.file(slot), noise(length, salt))


@call(10)
def pwrite(side, slot, offset, length, salt):
    return os.pwrite(side.file(slot), noise(length, salt), offset)


@call(4)
def read(side, slot, length):
    return digest(os.read(side.file(slot), length))


@call(6)
def pread(side, slot, offset, length):
    return digest(os.pread(side.file(slot), length, offset))


@call(2)
def seek(side, slot, offset, switch):
    if stat.S_ISREG(os.fstat(side.file(slot)).st_mode):
        return os.lseek(side.file(slot), *((-offset, os.SEEK_END) if switch else (offset, os.SEEK_SET)))


@call(3)
def direct(side, file, offset, length, salt, switch):
    # An anonymous mapping is aligned, as O_DIRECT requires.
    with opened(file, os.O_RDWR | os.O_DIRECT) as descriptor, mmap.mmap(-1, (length // BLOCK + 1) * BLOCK) as buffer:
        buffer[:] = noise(len(buffer), salt)
        count = (os.pwritev if switch else os.preadv)(descriptor, [buffer], offset // BLOCK * BLOCK)
        return digest(buffer[:count])


@call(3)
def check_holes(side, file):
    """Which ranges are holes depends on the page cache, so this only checks that they contain no data."""
    with opened(file, os.O_RDONLY) as descriptor:
        found = os.fstat(descriptor)
        if not stat.S_ISREG(found.st_mode):
            return None
        ranges = system.data_ranges(descriptor)
        rest = bytearray(os.pread(descriptor, found.st_size, 0))
        for start, end in ranges:
            rest[start:end] = bytes(end - start)
        at_end = attempt(os.lseek, descriptor, found.st_size, os.SEEK_HOLE)
        return {"data in holes": len(rest) - rest.count(0), "size": len(rest), "at the end": at_end}


@call(5)
def fallocate(side, slot, fallocate_mode, offset, length):
    system.fallocate(side.file(slot), fallocate_mode, offset, length)


@call(3)
def ftruncate(side, slot, offset):
    os.ftruncate(side.file(slot), offset)


@call(2)
def truncate(side, file, offset):
    os.truncate(file, offset)


@call(3)
def copy_file_range(side, slot, other_slot, offset, other_offset, length):
    return os.copy_file_range(side.file(slot), side.file(other_slot), length, offset, other_offset)


@call(2)
def sendfile(side, slot, other_slot, offset, length):
    # Within one file, the result depends on the size of the kernel's chunks.
    if not os.path.sameopenfile(side.file(slot), side.file(other_slot)):
        return os.sendfile(side.file(other_slot), side.file(slot), offset, length)


@call(1)
def sync(side, slot, switch):
    (os.fsync if switch else os.fdatasync)(side.file(slot))


@call(3)
def drop_cache(side, slot):
    os.posix_fadvise(side.file(slot), 0, 0, os.POSIX_FADV_DONTNEED)


@call(5)
def map_file(side, new_mapping, slot, sharing):
    found = os.fstat(side.file(slot))
    if not stat.S_ISREG(found.st_mode) or not found.st_size:
        return None
    mapping = mmap.mmap(side.file(slot), found.st_size, sharing)
    unmap(side, new_mapping)
    side.mappings[new_mapping] = (mapping, found.st_ino, sharing)
    return len(mapping)


def mapped_range(side: Side, slot: int, offset: int, length: int) -> slice:
    """Moves the range to within the file, since an access beyond its end raises SIGBUS."""
    mapping = side.mappings[slot][0]
    end = min(len(mapping), mapping.size())
    start = offset % end if end else 0
    return slice(start, min(start + length, end))


@call(6)
def store(side, mapping, offset, length, salt):
    if mapping in side.mappings:
        memory, inode, sharing = side.mappings[mapping]
        if sharing == mmap.MAP_SHARED:
            side.stored.add(inode)
        part = mapped_range(side, mapping, offset, length)
        memory[part] = noise(part.stop - part.start, salt)


@call(4)
def load(side, mapping, offset, length):
    if mapping in side.mappings:
        return digest(side.mappings[mapping][0][mapped_range(side, mapping, offset, length)])


@call(1)
def msync(side, mapping):
    if mapping in side.mappings:
        side.mappings[mapping][0].flush()


@call(1)
def unmap(side, mapping):
    if mapping in side.mappings:
        side.mappings.pop(mapping)[0].close()


@call(5)
def mkdir(side, new_path, directory_mode):
    os.mkdir(new_path, directory_mode)


@call(3)
def rmdir(side, subdirectory):
    os.rmdir(subdirectory)


@call(5)
def unlink(side, path):
    os.unlink(path)


@call(9)
def rename(side, path, any_path, rename_flags):
    system.rename(path, any_path, rename_flags)


@call(4)
def link(side, file, new_path):
    os.link(file, new_path, follow_symlinks=False)


@call(2)
def symlink(side, target, new_path):
    os.symlink(target, new_path)


@call(1)
def readlink(side, symbolic_link):
    return os.readlink(symbolic_link)


@call(1)
def mknod(side, new_path, node_type, mode):
    os.mknod(new_path, node_type | mode)


@call(1)
def use_fifo(side, new_path, mode):
    os.mkfifo(new_path, mode)
    with opened(new_path, os.O_RDONLY) as reader, opened(new_path, os.O_WRONLY) as writer:
        os.write(writer, b"through the FIFO")
        return os.read(reader, 100)


@call(1)
def use_socket(side, new_path):
    # The address of a socket has at most 108 bytes.
    if len(os.fsencode(new_path)) > 100:
        return None
    with socket.socket(socket.AF_UNIX) as listener, socket.socket(socket.AF_UNIX) as client:
        listener.bind(new_path)
        listener.listen()
        client.connect(new_path)


@call(4)
def stat_path(side, any_path, switch):
    return untimed(os.stat(any_path, follow_symlinks=switch))


@call(4)
def fstat(side, slot):
    return untimed(os.fstat(side.file(slot)))


@call(2)
def access(side, path):
    return [os.access(path, right) for right in (os.R_OK, os.W_OK, os.X_OK)]


@call(3)
def list_directory(side, directory):
    with os.scandir(directory) as entries:
        return sorted(
            (entry.name, entry.is_symlink(), entry.is_dir(follow_symlinks=False), has_own_inode(entry))
            for entry in entries
        )


def has_own_inode(entry: os.DirEntry):
    return attempt(lambda: entry.inode() == os.lstat(entry.path).st_ino)


@call(3)
def chmod(side, file, mode):
    os.chmod(file, mode)


@call(3)
def chmod_directory(side, directory, directory_mode):
    os.chmod(directory, directory_mode)


@call(2)
def fchmod(side, slot, mode):
    os.fchmod(side.file(slot), mode)


@call(4)
def chown(side, path, owner, group, switch):
    os.chown(path, owner, group, follow_symlinks=switch)


@call(1)
def fchown(side, slot, owner, group):
    os.fchown(side.file(slot), owner, group)


@call(3)
def utimens(side, path, times, switch):
    os.utime(path, **times, follow_symlinks=switch)


@call(1)
def futimens(side, slot, times):
    os.utime(side.file(slot), **times)


@call(1)
def umask(side, mask):
    os.umask(mask)


@call(4)
def setxattr(side, path, attribute, attribute_length, salt, attribute_flags):
    os.setxattr(path, attribute, noise(attribute_length, salt), attribute_flags, follow_symlinks=False)


@call(1)
def fsetxattr(side, slot, attribute, attribute_length, salt):
    os.setxattr(side.file(slot), attribute, noise(attribute_length, salt))
    return digest(os.getxattr(side.file(slot), attribute))


@call(2)
def getxattr(side, path, any_attribute):
    return {name: attempt(os.getxattr, path, name) for name in (any_attribute, *os.listxattr(path))}


@call(1)
def listxattr(side, path):
    return sorted(os.listxattr(path))


@call(2)
def removexattr(side, path, any_attribute):
    os.removexattr(path, any_attribute)


@call(3)
def set_acl(side, path, entries):
    os.setxattr(path, system.ACCESS_ACL, system.acl(*entries))


@call(2)
def set_default_acl(side, directory, entries):
    os.setxattr(directory, system.DEFAULT_ACL, system.acl(*entries))


@call(2)
def flock(side, slot, flock_kind):
    fcntl.flock(side.file(slot), flock_kind | fcntl.LOCK_NB)


@call(4)
def lock_range(side, slot, lock_command, lock_kind, offset, length):
    request = struct.pack("hhqqi4x", lock_kind, os.SEEK_SET, offset, length, 0)
    return struct.unpack("hhqqi4x", fcntl.fcntl(side.file(slot), lock_command, request))


@call(1)
def use_other_files(side):
    """Uses more files than the server keeps open, so that it has to find the tree's files again."""
    for number in range(300):
        with opened(f"{os.path.dirname(side.root)}/others/{number}", os.O_RDONLY) as descriptor:
            attempt(os.getxattr, descriptor, "user.a")
