"""Runs in a service, with the modules of Tests/Conformance/Files in /share/files.

history.py play SEED STEPS    makes a seed's file calls in /data/history/SEED, and ends with a sync
history.py describe           prints /data/history as JSON
"""

import json
import os
import random
import sys

sys.path.insert(1, "/share/files")

import seeds
import trees
from calls import Side
from draws import Draw

ROOT = "/data/history"
PAGE = 8192


def rewrite_log(path: str, draw: random.Random) -> None:
    """Rewrites the last pages of a log for each record, as a database does."""
    with open(path, "wb", buffering=0) as file:
        file.write(draw.randbytes(draw.choice((0, 100_000))))
        log = b""
        for _ in range(60):
            start = len(log) // PAGE * PAGE
            log += draw.choice((draw.randbytes, bytes))(draw.choice((1, 100, 9000)))
            if draw.random() < 0.2:
                file.truncate(start + draw.randrange(PAGE))
            os.pwrite(file.fileno(), log[start:] + bytes(-len(log) % PAGE), start)
            if draw.random() < 0.5:
                os.fdatasync(file.fileno())


def play(seed: int, steps: int) -> None:
    os.umask(0)
    os.makedirs(f"{ROOT}/{seed}")
    side = Side(f"{ROOT}/{seed}")
    draw = Draw(seed, side)
    for _ in range(steps):
        seeds.perform(side, *draw.step())
    os.chdir("/")
    rewrite_log(f"{ROOT}/{seed}.log", random.Random(seed))
    # The promise doesn't cover stores into a mapping without msync.
    for mapping, _, _ in side.mappings.values():
        trees.attempt(mapping.flush)
    side.close()
    with open("/data/history.done", "w") as file:
        os.fsync(file.fileno())


def describe() -> None:
    """Leaves out what no snapshot restores, with or without `sync`: sockets, and the hard links and ACLs of FIFOs."""
    tree = trees.describe(ROOT)
    for fields in tree.values():
        if fields["mode"][0] == "p":
            del fields["links"], fields["first name"], fields["attributes"]
    print(json.dumps({path: fields for path, fields in tree.items() if fields["mode"][0] != "s"}))


if sys.argv[1] == "play":
    play(int(sys.argv[2]), int(sys.argv[3]))
else:
    describe()
