"""Events that compare a whole tree before and after a takeover. An audit repairs the copy, so none comes last."""

import json
import random
import shutil
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from domain import Host
from event import event
from project import HERE, PYTHON, Project, expect, require


def start(project: Project) -> tuple[Host, Host]:
    """The third host only votes, so that the holder stays the same."""
    shutil.copytree(HERE.parent / "Files", project.domain.share / "files", copy_function=shutil.copyfile)
    project.domain["a"].mesh("hosts", "cordon", "c")
    return project.start(sync=True, takeover=True)


def history(project: Project, host: Host, *words: object) -> str:
    return host.mesh("exec", project.volume, *PYTHON, "/share/history.py", *map(str, words), seconds=300)


def expect_same_tree(project: Project) -> None:
    home, holder = project.await_sync(takeover=True)
    before = json.loads(history(project, home, "describe"))
    home.kill()
    project.await_commits()
    after = json.loads(history(project, holder, "describe"))
    lines = []
    for path in before | after:
        old, new = before.get(path, {}), after.get(path, {})
        if fields := {key: (old.get(key), new.get(key)) for key in old | new if old.get(key) != new.get(key)}:
            lines.append(f"{(old or new)['mode']} {path!a:.80}: {fields!a:.300}")
    require("\n".join([f"{len(lines)} files differ after the takeover", *lines[:15]]), not lines)
    project.verify()


def beside(work: Callable[[], object], fault: Callable[[], object]) -> None:
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(work)
        fault()
        running.result()


@event()
def histories(project: Project) -> None:
    home, _ = start(project)
    for number in range(6):
        history(project, home, "play", project.seed * 100 + number, 1500)
        expect(f"the state after history {number}", project.sync(home).get("state"), "in-sync")
        if number < 4:
            project.audit()
    expect_same_tree(project)


@event()
def histories_while_sessions_start(project: Project) -> None:
    """The holder is away for so long that its session ends, and returns in the middle of a history."""
    home, holder = start(project)
    for number in range(3):
        seed = project.seed * 100 + 10 + number
        holder.kill()
        project.shell("head -c 70M /dev/urandom >/data/filler; sync /data/filler; rm /data/filler")
        beside(lambda: history(project, home, "play", seed, 4000), holder.boot)  # noqa: B023
        project.await_sync(takeover=True)
        if number < 2:
            project.audit()
    expect_same_tree(project)


@event()
def large_writes_while_the_link_breaks(project: Project) -> None:
    """More data than the server keeps for a holder, and than a holder keeps before a fold."""
    _, holder = start(project)
    draw = random.Random(project.seed)
    script = """mkdir -p /data/history; cd /data/history
        for block in $(seq 40); do
            dd if=/dev/urandom of=$((block % 3)) bs=999k seek=$((block * 7 % 20)) count=8 conv=notrunc status=none
            sleep 0.3
        done
        sync 0"""

    def break_link() -> None:
        for _ in range(3):
            time.sleep(draw.uniform(0.5, 3))
            holder.cut_off()
            time.sleep(draw.uniform(0.5, 5))
            holder.reconnect()

    beside(lambda: project.shell(script), break_link)
    expect_same_tree(project)


@event()
def holder_loses_the_end_of_its_journal(project: Project) -> None:
    """First only bytes after the last entry are damaged, and then entries that the holder has acknowledged."""
    home, holder = start(project)
    for number, is_cut in enumerate((False, True)):
        history(project, home, "play", project.seed * 100 + 20 + number, 300)
        holder.kill()
        segment = max(holder.volumes.glob(".snapshots/journal-*/*"), key=lambda path: path.stat().st_mtime)
        with open(segment, "r+b") as file:
            # A segment may be allocated ahead of its entries.
            end = len(file.read().rstrip(b"\0"))
            file.seek(max(end - 5000, 0) if is_cut else end + 16)
            file.write(random.Random(project.seed).randbytes(3000))
        holder.boot()
        project.await_commits()
        project.await_sync(takeover=True)
    expect_same_tree(project)
