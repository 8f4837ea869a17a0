"""Runs in a service, with the modules of Tests/Conformance/Files in /share/files.

history.py play SEED STEPS    makes a seed's file calls in /data/history/SEED, and ends with a sync
history.py describe           prints /data/history as JSON
"""

import json
import os
import sys

sys.path.insert(1, "/share/files")

import seeds
import trees
from calls import Side
from draws import Draw

ROOT = "/data/history"


def play(seed: int, steps: int) -> None:
    os.umask(0)
    os.makedirs(f"{ROOT}/{seed}")
    side = Side(f"{ROOT}/{seed}")
    draw = Draw(seed, side)
    for _ in range(steps):
        seeds.perform(side, *draw.step())
    os.chdir("/")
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
