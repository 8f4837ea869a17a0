"""Describes files and trees, in a form that is equal for two directories with the same history."""

import errno
import os
import stat
import zlib

# Calls set only times before 2020, so any later time is the clock's.
SET_TIMES_END = 1_577_836_800 * 10**9


def digest(data: bytes) -> str:
    return f"{len(data)} bytes, crc {zlib.crc32(data):08x}"


def attempt(function, *arguments, **keywords):
    """Returns the function's result, or the name of its error."""
    try:
        return function(*arguments, **keywords)
    except OSError as error:
        return errno.errorcode[error.errno]


def status(found: os.stat_result, has_time: bool = True) -> dict:
    fields = {"mode": stat.filemode(found.st_mode), "owner": f"{found.st_uid}:{found.st_gid}", "links": found.st_nlink}
    # A directory's size depends on the hashes of its names.
    if not stat.S_ISDIR(found.st_mode):
        fields["size"] = found.st_size
    if has_time:
        fields["mtime"] = found.st_mtime_ns if found.st_mtime_ns < SET_TIMES_END else "recent"
    return fields


def attributes(path) -> dict:
    names = sorted(os.listxattr(path, follow_symlinks=False))
    return {name: digest(os.getxattr(path, name, follow_symlinks=False)) for name in names}


def content(path) -> bytes:
    with open(path, "rb", buffering=0) as file:
        return file.read()


def walk(root: str, below: str = "."):
    """Yields the relative path and the status of every file, in a fixed order."""
    found = os.lstat(f"{root}/{below}")
    yield below, found
    if stat.S_ISDIR(found.st_mode):
        for name in sorted(os.listdir(f"{root}/{below}")):
            yield from walk(root, name if below == "." else f"{below}/{name}")


def describe(root: str, untimed=()) -> dict:
    """Describes each file completely, but leaves out the times of the paths in `untimed`."""
    tree, first_names = {}, {}
    for path, found in walk(root):
        fields = status(found, path not in untimed)
        fields["first name"] = first_names.setdefault(found.st_ino, path)
        fields["attributes"] = attempt(attributes, f"{root}/{path}")
        if stat.S_ISREG(found.st_mode):
            fields["content"] = digest(content(f"{root}/{path}"))
        elif stat.S_ISLNK(found.st_mode):
            fields["target"] = os.readlink(f"{root}/{path}")
        tree[path] = fields
    return tree


def first_difference(plain, served, where: str = "") -> str | None:
    if plain == served:
        return None
    if isinstance(plain, dict) and isinstance(served, dict):
        for key in {**plain, **served}:
            if found := first_difference(plain.get(key, "absent"), served.get(key, "absent"), f"{where}[{key!a}]"):
                return found
    return f"{where}: plain {plain!a:.400}, served {served!a:.400}".removeprefix(": ")
