"""Events that decide whether the promise holds: the first copy, absent holders, full disks and lost homes."""

import contextlib
import subprocess
import time
from collections.abc import Callable, Iterator

import kills
from domain import TIMEOUT, Domain, Host, execute, until
from event import event
from project import PYTHON, Project, declare_off, expect, expect_text, refused, require

# Longer than the 3.25 s after which a holder is away, and than the 8 s after which voters grant a lease again.
BEYOND_AWAY, BEYOND_TAKEOVER = 6, 16


@contextlib.contextmanager
def slow_link(host: Host) -> Iterator[None]:
    enter = ("nsenter", f"--target={host.init}", "--net", "tc", "qdisc")
    execute(*enter, "add", "dev", "eth0", "root", "tbf", "rate", "4mbit", "burst", "64k", "latency", "50ms")
    yield
    execute(*enter, "delete", "dev", "eth0", "root")


def small_disk(name: str) -> Callable[[Domain], None]:
    return lambda domain: domain[name].limit_disk("64m")


def expect_broken_promise(project: Project, viewer: Host, *states: str) -> None:
    require("the state has no reason", project.await_state(viewer, *states)["says"])
    project.await_verdict(viewer, is_bad=True)
    project.await_alert(viewer)


def expect_kept_promise(project: Project) -> None:
    home, _ = project.settle()
    project.await_verdict(home, is_bad=False)
    project.await_alert(home, is_raised=False)


def stall_writes(project: Project) -> tuple[Host, Host, float]:
    """Starts a strict project on two hosts, and kills its holder. Also returns the moment of that."""
    home, holder = project.start(sync="strict")
    holder.kill()
    moment = time.monotonic()
    project.await_state(home, "writes-wait")
    return home, holder, moment


@event()
def control(project: Project) -> None:
    kills.control(project)


@event("ab")
def first_copy(project: Project) -> None:
    home = project.domain["a"]
    project.apply()
    project.await_commits()
    project.shell("head -c 60M /dev/urandom >/data/large")
    with slow_link(home):
        expect_text(project.apply(sync=True), r"not in sync|n't in sync|catch|yet")
        project.await_commits()
        expect_text(project.await_state(home, "catching-up")["says"], r"\d")
        expect_broken_promise(project, home, "catching-up")
        project.domain.write(project.compose(sync="strict"))
        expect_text(refused(home, "apply"), "strict", "sync: true")
    expect_kept_promise(project)
    runs = project.runs()
    project.apply(sync="strict")
    until("the mode strict", lambda: project.sync(home).get("mode") == "strict")
    project.settle()
    expect("the runs after the change to strict", project.runs(), runs)


@event("ab")
def strict_refuses_existing_data(project: Project) -> None:
    project.apply()
    project.await_commits()
    runs = project.runs()
    expect_text(refused(project.domain.write(project.compose(sync="strict")), "apply"), "strict", "sync: true")
    project.await_commits()
    expect("the runs", project.runs(), runs)


@event("ab", programs=["postgres"])
def strict_from_the_start(project: Project) -> None:
    project.keys["healthcheck"] = {"test": ["CMD", "test", "-S", "/tmp/.s.PGSQL.5432"], "interval": "1s", "retries": 99}
    project.start(sync="strict")
    expect_kept_promise(project)


@event("ab")
def changed_volumes(project: Project) -> None:
    def with_another(mode: object) -> Host:
        compose = project.compose(sync=mode)
        compose["services"][project.programs[0]]["volumes"].append("more:/more")
        compose["volumes"]["more"] = {}
        return project.domain.write(compose)

    project.start(sync="strict")
    expect_text(refused(with_another("strict"), "apply"), "strict", "sync: true")
    with_another(True).mesh("apply")
    project.await_commits()
    project.domain.await_sync("p/more")
    project.shell("echo word | dd of=/more/file conv=fsync status=none")
    home, holder = project.settle()
    home.kill()
    declare_off(home, holder)
    project.await_commits()
    project.verify()
    expect("the new volume's file", project.shell("cat /more/file"), "word")


@event("ab")
def holder_away(project: Project) -> None:
    home, holder = project.start(sync=True)
    project.await_verdict(home, is_bad=False)
    runs = project.runs()
    moment = holder.kill()
    project.await_commits()
    stall = max(project.stalls(moment).values())
    require(f"the longest commit took {stall:.1f} s, and should take about 3.25 s", 2 < stall < 10)
    expect_broken_promise(project, home, "alone")
    holder.boot()
    expect_kept_promise(project)
    expect("the runs", project.runs(), runs)


@event("ab", programs=["sqlite-wal", "sqlite-journal", "maildir"])
def holder_away_strict(project: Project) -> None:
    home, holder, moment = stall_writes(project)
    runs = project.runs()
    expect_broken_promise(project, home, "writes-wait")
    time.sleep(BEYOND_AWAY)
    project.expect_no_commits(moment)
    holder.boot()
    expect_kept_promise(project)
    expect("the runs", project.runs(), runs)


@event("ab")
def every_kind_of_sync_waits(project: Project) -> None:
    kinds = {"fsync", "fdatasync", "O_SYNC", "O_DSYNC", "RWF_DSYNC", "msync", "directory", "link", "rename", "unlink"}
    share = project.domain.share

    def reported(stage: str) -> set[str]:
        return {path.name for path in (share / stage).iterdir()}

    for name in ("prepared", "returned"):
        (share / name).mkdir()
        (share / name).chmod(0o777)
    home, holder = project.start(sync="strict")
    words = home.command("mesh", "exec", project.volume, *PYTHON, "/share/syncs.py", "unsynced", *kinds)
    program = subprocess.Popen(words, stdin=subprocess.DEVNULL)
    until("the files", lambda: len(reported("prepared")) == len(kinds) + 1)
    holder.kill()
    (share / "go").touch()
    project.await_state(home, "writes-wait")
    time.sleep(BEYOND_AWAY)
    expect("the calls that have returned without a copy", reported("returned"), {"unsynced"})
    holder.boot()
    expect("the exit code", program.wait(TIMEOUT), 0)
    expect("calls that have failed", kinds - reported("returned"), set())
    project.settle()


@event("ab")
def true_releases_waiting_syncs(project: Project) -> None:
    home, holder, moment = stall_writes(project)
    runs = project.runs()
    project.expect_no_commits(moment)
    project.apply(sync=True)
    project.await_commits()
    expect("the runs", project.runs(), runs)
    expect("the mode", project.await_state(home, "alone")["mode"], "true")
    holder.boot()
    project.settle()


@event("ab", programs=["sqlite-wal", "postgres"])
def waiting_service_stops(project: Project) -> None:
    home, holder, moment = stall_writes(project)
    home.mesh("stop", "p/*", seconds=60)
    until("the programs to end", lambda: not home.find("python3") and not home.find("postgres"), 15)
    project.expect_no_commits(moment)
    holder.boot()
    project.domain.await_hosts()
    home.mesh("restart", "p/*")
    project.settle()


def replace_holder(project: Project, mode: object) -> None:
    home, holder = project.start(sync=mode)
    (third,) = set(project.domain.hosts) - {home, holder}
    runs = project.runs()
    third.cut_off()
    holder.kill()
    moment = time.monotonic()
    if mode == "strict":
        project.await_state(home, "writes-wait")
        time.sleep(BEYOND_AWAY)
        project.expect_no_commits(moment)
    else:
        project.await_commits()
    third.reconnect()
    expect("the home and the holder", project.settle(), (home, third))
    expect("the runs", project.runs(), runs)


@event()
def third_host_gets_a_copy(project: Project) -> None:
    replace_holder(project, True)


@event()
def third_host_gets_a_copy_strict(project: Project) -> None:
    replace_holder(project, "strict")


def fill_holder(project: Project, mode: object) -> None:
    home, holder = project.start(sync=mode)
    runs = project.runs()
    whole = time.monotonic()
    project.shell("head -c 80M /dev/urandom >/data/large")
    moment = time.monotonic()
    expect_broken_promise(project, home, "writes-wait" if mode == "strict" else "alone")
    if mode == "strict":
        project.expect_no_commits(moment)
        holder.limit_disk("512m")
        project.settle()
        expect("the runs", project.runs(), runs)
        return
    project.await_commits()
    expect("the runs", project.runs(), runs)
    # The copy is still whole.
    home.kill()
    holder.limit_disk("512m")
    said = declare_off(home, holder)
    require(f"the copy wasn't in sync, but the drain says: {said}", "complete up to" not in said)
    project.await_commits()
    project.verify(lost_after=whole)


@event("ab", prepare=small_disk("b"))
def holder_disk_full(project: Project) -> None:
    fill_holder(project, True)


@event("ab", prepare=small_disk("b"))
def holder_disk_full_strict(project: Project) -> None:
    fill_holder(project, "strict")


@event("ab", prepare=small_disk("a"))
def home_disk_full(project: Project) -> None:
    home, holder = project.start(sync=True)
    idle = project.compose(sync=True)
    idle["services"][project.programs[0]]["command"] = ["sleep", "infinity"]
    project.domain.apply(idle)
    project.await_sync()
    expect_text(project.shell("dd if=/dev/urandom of=/data/large bs=1000k 2>&1 || true"), "No space left")
    digest = project.shell("sync /data/large; cksum /data/large")
    expect("the state", project.sync(home).get("state"), "in-sync")
    home.kill()
    declare_off(home, holder)
    expect("the file on the new home", project.shell("cksum /data/large"), digest)
    project.verify()


@event("ab", prepare=small_disk("a"))
def data_outgrows_the_room_for_a_snapshot(project: Project) -> None:
    """The next session would need a snapshot, so `mesh check` reports the lack of room in advance."""
    home, _ = project.start(sync=True)
    project.shell("head -c 36M /dev/urandom >/data/large; sync /data/large")

    def is_reported() -> bool:
        return any(line["state"] == "bad" and "disk space" in str(line) for line in home.json("check")["findings"])

    until("mesh check to report the lack of room", is_reported, 120, pause=2)
    expect("the state", project.sync(home).get("state"), "in-sync")


@event("ab", prepare=small_disk("a"))
def home_disk_full_and_holder_away(project: Project) -> None:
    """Either the mark `alone` is stored and outlasts a reboot, or syncs wait."""
    home, holder = project.start(sync=True)
    idle = project.compose(sync=True)
    idle["services"][project.programs[0]]["command"] = ["sleep", "infinity"]
    project.domain.apply(idle)
    project.await_sync()
    project.shell("echo old >/data/word; dd if=/dev/zero of=/data/large bs=4k 2>&1 || sync /data/large")
    holder.kill()
    script = "echo new | dd of=/data/word conv=notrunc,fsync status=none && touch /share/synced"
    project.shell(f"({script}) >/dev/null 2>&1 &")
    state = project.await_state(home, "alone", "writes-wait")["state"]
    time.sleep(BEYOND_AWAY)
    if (project.domain.share / "synced").exists():
        expect("the state after a sync has returned", project.sync(home).get("state"), "alone")
    project.await_verdict(home, is_bad=True)
    home.limit_disk("512m")
    holder.boot()
    until(f"the sync to return after {state}", (project.domain.share / "synced").exists)
    project.await_sync()
    project.audit()


def drain_lost_home(project: Project, mode: object, text: str) -> None:
    home, holder = project.start(sync=mode)
    home.kill()
    moment = time.monotonic()
    until("the service to wait", lambda: "--off" in holder.run("mesh", "ps").stdout)
    project.expect_no_commits(moment)
    expect_text(declare_off(home, holder), text)
    if mode == "strict" and len(project.domain.hosts) == 2:
        project.await_state(holder, "writes-wait")
        project.expect_no_commits(moment)
        project.apply(sync=True)
    project.await_commits()
    project.verify()


@event("ab")
def drain_off(project: Project) -> None:
    drain_lost_home(project, True, r"complete up to .*later writes are missing only if a kept running")


@event("ab")
def drain_off_strict(project: Project) -> None:
    drain_lost_home(project, "strict", "no synced write is missing")


@event()
def drain_off_three_hosts(project: Project) -> None:
    drain_lost_home(project, True, "complete up to")


@event()
def takeover_strict(project: Project) -> None:
    """The new home's syncs wait, since the third host may only vote."""
    home, holder = project.start(sync="strict", takeover=True)
    (third,) = set(project.domain.hosts) - {home, holder}
    home.mesh("hosts", "cordon", third.name)
    until("the cordon", lambda: any(row["duty"] != "open" for row in holder.json("ps", "--wide")["hosts"]))
    home.kill()
    moment = time.monotonic()
    until("the takeover", lambda: project.domain.volume(project.volume, holder)["host"] == holder.name)
    project.await_state(holder, "writes-wait")
    time.sleep(BEYOND_AWAY)
    project.expect_no_commits(moment)
    holder.mesh("hosts", "uncordon", third.name)
    expect("the home and the holder", project.settle(), (holder, third))


@event()
def stale_copy_does_not_take_over(project: Project) -> None:
    home, holder = project.start(sync=True, takeover=True)
    (third,) = set(project.domain.hosts) - {home, holder}
    home.mesh("hosts", "cordon", third.name)
    holder.kill()
    # The home dies right after the first row that only it has.
    project.await_commits()
    home.kill()
    moment = time.monotonic()
    holder.boot()
    project.domain.await_hosts()
    time.sleep(BEYOND_TAKEOVER)
    project.expect_no_commits(moment)
    for viewer in (holder, third):
        entry = project.domain.volume(project.volume, viewer)
        expect(f"the home that {viewer} lists", entry["host"], home.name)
        require(f"{viewer} calls the takeover ready: {entry}", not entry["takeover"]["ready"])
    expect_text(holder.run("mesh", "ps").stdout, "waits")
    home.boot()
    expect("the home", project.settle(takeover=True)[0], home)


@event()
def home_cut_off(project: Project) -> None:
    """The home keeps running until its lease ends, but mustn't continue alone."""
    home, holder = project.start(sync=True, takeover=True)
    runs = project.runs()
    home.cut_off()
    until("a new run", lambda: project.runs() != runs)
    home.reconnect()
    expect("the home", project.settle(takeover=True)[0], holder)
