"""Programs that keep writing to a volume during its backups, and the models that say which backups are valid.

Each program follows a seed, so the host can repeat its operations in memory.
"""

import ctypes
import errno
import itertools
import mmap
import os
import random
import select
import struct
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

import system

PAGE = 4096
DIRECTORIES = 20
# A few large files get most operations. The small files change rarely, so a scan has usually finished with them.
LARGE_NAMES = 8
# These large files keep their names, because a scan reads a new file in full, which would hide an unreported change.
LASTING_NAMES = 3
LARGE_BYTES, SMALL_BYTES = 2 << 20, 2 * PAGE
WEIGHTS = {"write": 70, "direct": 6, "store": 2, "truncate": 4, "punch": 8, "rename": 4, "link": 4, "unlink": 4}
WRITES = ("write", "direct", "store")


def stamp(number: int, length: int) -> bytes:
    """Returns data that names its operation. The last byte keeps the data from looking like a hole."""
    return (struct.pack("<IHH", number, number % 65521, 0xA5A5) * (length // 8 + 1))[:length]


@dataclass(eq=False)
class File:
    data: bytearray = field(default_factory=bytearray)
    links: int = 1


@dataclass
class Operation:
    """A change that takes one system call, or one store and its msync."""

    number: int
    kind: str
    name: str
    target: str = ""
    start: int = 0
    end: int = 0

    @property
    def data(self) -> bytes:
        return stamp(self.number, self.end - self.start)


class History:
    """The files after the first `count` operations of a seed, and the operation that comes next."""

    def __init__(self, seed: int, small_files: int) -> None:
        self.random = random.Random(seed)
        self.large = [f"{number % DIRECTORIES}/large-{number}" for number in range(LARGE_NAMES)]
        self.small = [f"{number % DIRECTORIES}/small-{number}" for number in range(small_files)]
        # Most files start empty, because some disks take milliseconds to free each file's blocks.
        self.files = {name: File(bytearray(name.encode() * name.endswith("00"))) for name in self.small}
        self.count = 0
        self.next = self.draw()

    def draw(self) -> Operation:
        draw = self.random
        while True:
            names, limit = (self.large, LARGE_BYTES) if draw.random() < 0.9 else (self.small, SMALL_BYTES)
            name, target = draw.choice(names), draw.choice(names)
            if not (file := self.files.get(name)):
                return Operation(self.count, "create", name)
            kind = draw.choices(list(WEIGHTS), list(WEIGHTS.values()))[0]
            start = draw.randrange(limit)
            end = min(limit, start + 1 + draw.randrange(draw.choice((100, PAGE, 4 * PAGE, 80 * PAGE))))
            if kind == "direct":
                start, end = start - start % PAGE, end + -end % PAGE
            elif kind in ("store", "punch"):
                end = min(end, len(file.data))
            if kind in ("rename", "link", "unlink") and {name, target}.intersection(self.large[:LASTING_NAMES]):
                continue
            is_void = kind == "rename" and self.files.get(target) is file
            if start < end and not is_void and not (kind == "link" and target in self.files):
                return Operation(self.count, kind, name, target, start, end)

    def advance(self) -> None:
        operation, files = self.next, self.files
        kind, start, end = operation.kind, operation.start, operation.end
        file = files.get(operation.name)
        if kind == "create":
            files[operation.name] = File()
        elif kind == "unlink":
            files.pop(operation.name).links -= 1
        elif kind == "rename":
            if operation.target in files:
                files[operation.target].links -= 1
            files[operation.target] = files.pop(operation.name)
        elif kind == "link":
            files[operation.target] = file
            file.links += 1
        else:
            file.data += bytes(max(0, start - len(file.data)))
            if kind == "truncate":
                del file.data[start:]
            else:
                file.data[start:end] = bytes(end - start) if kind == "punch" else operation.data
        self.count += 1
        self.next = self.draw()

    def agrees(self, name: str, found: File | None) -> bool:
        """Returns whether this can be the named file before or during the next operation."""
        file, operation = self.files.get(name), self.next
        if not (file and found):
            return file is found
        if file.links != found.links:
            return False
        if file.data == found.data:
            return True
        if operation.kind not in WRITES or file is not self.files[operation.name]:
            return False
        # The kernel splits a write into requests, and writes a mapping's pages in any order.
        start, end, size = operation.start, operation.end, len(found.data)
        if not (size == len(file.data) or max(start, len(file.data)) < size <= end):
            return False
        old = file.data.ljust(size, b"\0")
        if old[:start] != found.data[:start] or old[end:] != found.data[end:]:
            return False
        columns = zip(found.data[start:end], old[start:end], operation.data, strict=False)
        return all(byte in pair for byte, *pair in columns)

    def advance_to(self, found: dict[str, File], first: int, last: int) -> str | None:
        """Advances to the prefix that has produced these files, or says why no prefix in the range has."""
        while self.count < first:
            self.advance()
        names = [*self.large, *self.small]
        if unknown := set(found).difference(names):
            return f"no operation creates {min(unknown)}"
        # A file that differed after one operation nearly always differs after the next, so it is compared first.
        witness, best = names[0], (-1, 0, "")
        while True:
            if self.agrees(witness, found.get(witness)):
                wrong = (index for index, name in enumerate(names) if not self.agrees(name, found.get(name)))
                if (index := next(wrong, None)) is None:
                    return None
                witness, best = names[index], max(best, (index, self.count, names[index]))
            if self.count >= last:
                closest = f"; {best[0]} files agree after {best[1]} operations, but {best[2]} doesn't" * (best[0] >= 0)
                return f"the files are those of no prefix of {first} to {last} operations{closest}"
            self.advance()


def mixed(root: str, seed: int, small_files: int) -> Iterator[None]:
    """Carries out a history. Large files stay open, even after the name by which they were opened is removed."""
    history = History(seed, small_files)
    for number in range(DIRECTORIES):
        os.makedirs(f"{root}/{number}")
    for name, file in history.files.items():
        with open(f"{root}/{name}", "wb") as output:
            output.write(file.data)
    kept: dict[File, int] = {}
    aligned = mmap.mmap(-1, LARGE_BYTES)
    while True:
        yield
        operation = history.next
        kind, start, length = operation.kind, operation.start, operation.end - operation.start
        path, target, file = f"{root}/{operation.name}", f"{root}/{operation.target}", history.files.get(operation.name)
        if kind == "create":
            os.close(os.open(path, os.O_CREAT | os.O_EXCL))
        elif kind == "unlink":
            os.unlink(path)
        elif kind in ("rename", "link"):
            getattr(os, kind)(path, target)
        elif kind == "direct":
            aligned[:length] = operation.data
            descriptor = os.open(path, os.O_WRONLY | os.O_DIRECT)
            assert os.pwrite(descriptor, memoryview(aligned)[:length], start) == length
            os.close(descriptor)
        else:
            descriptor = kept[file] = kept.get(file) or os.open(path, os.O_RDWR)
            if kind == "write":
                assert os.pwrite(descriptor, operation.data, start) == length
            elif kind == "truncate":
                os.ftruncate(descriptor, start)
            elif kind == "punch":
                system.fallocate(descriptor, system.PUNCH_HOLE | system.KEEP_SIZE, start, length)
            else:
                # The mapping lasts until the next store, so most scans meet a mapped file.
                memory = mmap.mmap(descriptor, 0)
                memory[start : operation.end] = operation.data
                memory.flush()
            if operation.name not in history.large:
                os.close(kept.pop(file))
        history.advance()
        for removed in [file for file in kept if file.links == 0]:
            os.close(kept.pop(removed))


def page_numbers(seed: int, pages: int) -> Iterator[int]:
    draw = random.Random(seed)
    while True:
        yield draw.randrange(pages)


def random_pages(path: str, seed: int) -> Iterator[None]:
    """Overwrites the pages of an existing file with the stamps 1, 2 and so on."""
    descriptor = os.open(path, os.O_WRONLY)
    for number, page in enumerate(page_numbers(seed, os.fstat(descriptor).st_size // PAGE), 1):
        yield
        assert os.pwrite(descriptor, stamp(number, PAGE), page * PAGE) == PAGE


def transfers(path: str, seed: int) -> Iterator[None]:
    """Moves amounts between the rows of a database, and counts its transactions there."""
    import sqlite3

    draw, rows = random.Random(seed), 5000
    base = sqlite3.connect(path, isolation_level=None)
    base.executescript(f"""
        PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA wal_autocheckpoint = 100;
        CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance, note); CREATE INDEX notes ON accounts (note);
        CREATE TABLE commits (number); INSERT INTO commits VALUES (0);
        WITH ids (id) AS (VALUES (0) UNION ALL SELECT id + 1 FROM ids LIMIT {rows})
        INSERT INTO accounts SELECT id, 0, randomblob(500) FROM ids;
    """)
    while True:
        yield
        base.execute("BEGIN")
        for amount in (7, -3, -4):
            values = [amount, draw.randbytes(draw.randrange(2000)), draw.randrange(rows)]
            base.execute("UPDATE accounts SET balance = balance + ?, note = ? WHERE id = ?", values)
        base.execute("UPDATE commits SET number = number + 1")
        base.execute("COMMIT")


def stored_address(descriptor: int, data: bytes) -> ctypes.Array:
    """Stores into a mapping, and returns its address for the C library's msync. Python's would hold up all threads."""
    memory = mmap.mmap(descriptor, len(data))
    memory[:] = data
    return (ctypes.c_char * len(data)).from_buffer(memory)


class Background(threading.Thread):
    """Makes a call while the program continues to answer requests."""

    def __init__(self, function: Callable, *arguments) -> None:
        super().__init__(daemon=True)
        self.call = lambda: function(*arguments)
        self.error: Exception | None = None
        self.start()

    def run(self) -> None:
        try:
            self.call()
        except Exception as error:
            self.error = error

    def ends_within(self, seconds: float) -> bool:
        self.join(seconds)
        if self.error:
            raise self.error
        return not self.is_alive()


class Loop:
    """Runs a program's operations, and publishes their count in a file outside the volume."""

    def __init__(self, operations: Iterator[None], progress: str, per_second: float) -> None:
        self.is_stopping = False
        self.may_run = threading.Event()
        self.may_run.set()
        self.longest = 0.0
        self.stops = 0
        Background(self.count_stops)
        self.thread = Background(self.run, operations, os.open(progress, os.O_WRONLY), per_second)

    def count_stops(self) -> None:
        """Even the shortest stop, by a signal or by a tracer, makes epoll_wait fail. Python would repeat the call."""
        with select.epoll() as nothing:
            while system.libc.epoll_wait(nothing.fileno(), ctypes.create_string_buffer(16), 1, -1):
                assert ctypes.get_errno() == errno.EINTR
                self.stops += 1

    def run(self, operations: Iterator[None], progress: int, per_second: float) -> None:
        next(operations)
        origin = ended = time.monotonic()
        for count in itertools.count(1):
            next(operations)
            # The time between operations counts too, because a pause can stop the program there.
            previous, ended = ended, time.monotonic()
            self.longest = max(self.longest, ended - previous)
            os.pwrite(progress, struct.pack("Q", count), 0)
            self.may_run.wait()
            if self.is_stopping:
                return
            if per_second and (early := origin + count / per_second - ended) > 0:
                time.sleep(early)

    def stop(self) -> dict:
        self.is_stopping = True
        assert self.thread.ends_within(30), "the last operation doesn't end"
        return {"stops": self.stops, "longest": self.longest}
