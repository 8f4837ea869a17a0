"""Applies the calls of a seed to both directories, and stops at the first difference."""

import os
import sys
from pathlib import Path

import system
import trees
from calls import Side
from differences import judge
from draws import Draw

ROOTS = ("/plain", "/served")
OCTAL = ("mode", "directory_mode", "mask", "open_flags", "create_flags", "node_type")


def make_sides(name: str) -> list[Side]:
    os.umask(0)
    for root in ROOTS:
        os.mkdir(f"{root}/{name}")
        if not os.path.exists(f"{root}/others"):
            os.mkdir(f"{root}/others")
            for number in range(300):
                Path(f"{root}/others/{number}").touch()
    return [Side(f"{root}/{name}") for root in ROOTS]


def survey(side: Side) -> dict[str, os.stat_result]:
    """Includes the open files, which may have no name."""
    return dict(trees.walk(side.root)) | {f"<slot {slot}>": os.fstat(file) for slot, file in side.files.items()}


def stored_paths(sides: list[Side], surveys: list[dict]) -> set[str]:
    pairs = zip(sides, surveys, strict=True)
    return {path for side, files in pairs for path, found in files.items() if found.st_ino in side.stored}


def changes(before: dict, after: dict, untimed: set[str]) -> dict:
    """Describes each file's status, and which of its times differ from those of the former file at its path."""
    described = {path: trees.status(found, path not in untimed) for path, found in after.items()}
    for path in after.keys() & before.keys() - untimed:
        old, new = before[path], after[path]
        if old.st_ino == new.st_ino:
            described[path]["mtime changed"] = old.st_mtime_ns != new.st_mtime_ns
            described[path]["ctime changed"] = old.st_ctime_ns != new.st_ctime_ns
    return described


def perform(side: Side, user: int, place: int | None, function, arguments: dict):
    os.chdir(side.root if place is None else side.files[place])
    with system.acting_as(user):
        return trees.attempt(function, side, **arguments)


def judge_step(title: str, sides: list[Side], step: tuple) -> None:
    plain, served = (perform(side, *step) for side in sides)
    if step[2].__name__ in ("link", "link_descriptor") and (plain, served) == (None, "EPERM"):
        survey(sides[1])
        judge(title, plain, (served, perform(sides[1], *step)), "link after a write")
    else:
        judge(title, plain, served)


def spell(user: int, place: int | None, function, arguments: dict) -> str:
    words = (f"{name}={value:#o}" if name in OCTAL else f"{name}={value!a:.60}" for name, value in arguments.items())
    return f"{function.__name__}({', '.join(words)}) as {user}" + ("" if place is None else f" in slot {place}")


def compare(seed: int, count: int) -> list[str]:
    """Returns the paths whose times can't be compared."""
    sides = make_sides(f"seed-{seed}")
    draw = Draw(seed, sides[0])
    # Looking at the files fills and refreshes the kernel's caches, which can both expose a defect and hide one.
    survey_share, time_share = ((1, 0.25), (0.03, 0.03))[seed % 2]
    surveyed = 0
    try:
        for number in range(1, count + 1):
            step = draw.step()
            title = f"step {number}, {spell(*step)}"
            # The log names the step even if it hangs, or kills this process.
            print(f"seed {seed}, {title}", file=sys.stderr)
            chance = draw.random.random()
            before = [{}, {}]
            if chance < time_share:
                before = [survey(side) for side in sides]
                system.await_tick()
            judge_step(title, sides, step)
            if chance < survey_share:
                after = [survey(side) for side in sides]
                untimed = stored_paths(sides, after)
                described = [changes(*pair, untimed) for pair in zip(before, after, strict=True)]
                judge(f"after {title} (equal after step {surveyed})", *described)
                surveyed = number
        untimed = stored_paths(sides, [survey(side) for side in sides])
        judge("the final tree", *(trees.describe(side.root, untimed) for side in sides))
        return sorted(untimed)
    finally:
        os.chdir("/")
        for side in sides:
            side.close()
