"""Runs in a service. Makes each kind of sync once /share/go exists, and then creates /share/returned/KIND."""

import mmap
import multiprocessing
import os
import sys
import time
from pathlib import Path


def store(file: int) -> None:
    mapping = mmap.mmap(file, 4)
    mapping[:] = b"next"
    mapping.flush()


def sync_directory(name: str) -> None:
    os.mkdir(f"{name}/new")
    os.fsync(os.open(name, os.O_RDONLY))


def make(kind: str) -> None:
    # Each has its own directory, since a waiting change of a name blocks the others there.
    os.mkdir(kind)
    path = f"{kind}/file"
    file = os.open(path, os.O_RDWR | os.O_CREAT | {"O_SYNC": os.O_SYNC, "O_DSYNC": os.O_DSYNC}.get(kind, 0))
    os.write(file, b"last")
    os.fsync(file)
    Path("/share/prepared", kind).touch()
    while not os.path.exists("/share/go"):
        time.sleep(0.05)
    match kind:
        case "fsync" | "fdatasync":
            os.pwrite(file, b"next", 0)
            getattr(os, kind)(file)
        case "O_SYNC" | "O_DSYNC":
            os.pwrite(file, b"next", 0)
        case "unsynced":
            # The write has to return although the other calls are already waiting.
            time.sleep(1)
            os.pwrite(file, b"next", 0)
        case "RWF_DSYNC":
            os.pwritev(file, [b"next"], 0, os.RWF_DSYNC)
        case "msync":
            store(file)
        case "directory":
            sync_directory(kind)
        case "link" | "rename":
            getattr(os, kind)(path, f"{kind}/new")
        case "unlink":
            os.unlink(path)
    Path("/share/returned", kind).touch()


if __name__ == "__main__":
    os.chdir("/data")
    # Threads would not do, because Python holds its global lock during msync.
    for word in sys.argv[1:]:
        multiprocessing.get_context("fork").Process(target=make, args=[word]).start()
