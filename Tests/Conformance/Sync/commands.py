"""Events that a person causes with a command."""

import json
import os
import re
import shlex
import shutil
import subprocess
import tarfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from domain import JSON, TIMEOUT, Domain, Host, execute, until
from event import event
from project import HERE, Project, declare_off, expect, expect_text, refused, require

CHECKOUT = HERE.parents[2]
ENGINE = CHECKOUT / "Tests/EndToEnd/Docker/engine"
TWO = ("sqlite-wal", "maildir")
LOSS_WARNING = r"(?i)warning.*sync"


def release_archive() -> Path:
    """Release 0.4.0 is the last one without synchronous copies."""
    return Path(os.environ.get("MESH_RELEASES", "/nonexistent"), "fbf1f80b/bin.tar.xz")


def unpack_release(domain: Domain) -> Path:
    directory = domain.directory / "released"
    directory.mkdir()
    execute("tar", "-xf", release_archive(), "--no-same-owner", "-C", directory)
    return directory


def inodes(project: Project, host: Host) -> list[int]:
    return [(project.below(host) / name).stat().st_ino for name in (".", "rows.db", "fixed")]


def expect_restart(project: Project, former: dict[str, str]) -> dict[str, str]:
    """Also checks that all services had stopped before any started."""
    project.await_commits()
    expect("services that weren't restarted", former.items() & project.runs().items(), set())
    last = max(ack.end for name, run in former.items() for ack in project.acks(name) if ack.run == run)
    first = min(ack.begin for name, run in project.runs().items() for ack in project.acks(name) if ack.run == run)
    require(f"a service started {last - first:.2f} s before the last one had stopped", last < first)
    return project.runs()


def lose_home(project: Project) -> None:
    home, holder = project.await_sync()
    home.kill()
    declare_off(home, holder)
    project.await_commits()
    project.verify()


@event("ab", programs=TWO)
def on_and_off(project: Project) -> None:
    project.apply(copies=2)
    project.await_commits()
    home = project.domain.home(project.volume)
    project.shell("echo word >/data/fixed")
    before, runs = inodes(project, home), project.runs()
    expect("the state without the key", (project.sync(home), home.servers()), ({}, []))

    expect_text(project.domain.write(project.compose(sync=True)).mesh("plan"), "sync", "restart|stop")
    project.apply(sync=True)
    runs = expect_restart(project, runs)
    require("the volume isn't served", project.is_served())
    project.settle()
    expect("the inodes with sync", inodes(project, home), before)

    expect_text(project.domain.write(project.compose(copies=2)).mesh("plan"), LOSS_WARNING)
    expect_text(project.apply(copies=2), LOSS_WARNING)
    expect_restart(project, runs)
    require("the volume is still served", not project.is_served())
    until("the state to vanish", lambda: not project.sync(home))
    project.verify()
    project.audit()
    expect("the inodes without sync", inodes(project, home), before)
    expect("volumes set aside", [project.set_aside(host) for host in project.domain.hosts], [[], []])


@event("ab")
def exec_run_and_cp(project: Project) -> None:
    home, holder = project.start(sync=True)
    (holder.work / "note").write_text("copied\n")
    run = ("run", "-T", project.volume, "sh", "-ec")
    write = "stat -f -c %T /data; echo $0 | dd of=/data/$0 conv=fsync status=none"
    expect_text(holder.mesh("exec", project.volume, "sh", "-ec", write, "exec"), "fuse")
    expect_text(holder.mesh(*run, write, "run"), "fuse")
    holder.mesh("cp", "note", f"{project.volume}:/data/note")

    home.mesh("stop", project.volume)
    home.kill_processes(home.servers())
    expect_text(holder.mesh(*run, write, "stopped"), "fuse")
    project.await_sync()
    # No program syncs after this copy.
    holder.mesh("cp", "note", f"{project.volume}:/data/last")
    home.kill()
    declare_off(home, holder)
    holder.mesh("restart", project.volume)
    project.await_commits()
    found = project.shell("cd /data; cat exec run note stopped last").split()
    expect("the files on the new home", found, ["exec", "run", "copied", "stopped", "copied"])
    project.verify()


@event("ab")
def backup_and_restore(project: Project) -> None:
    home, _ = project.start(sync=True)
    project.shell("echo before >/data/word")
    runs, moment = project.runs(), time.monotonic()
    home.mesh("volume", "backup", project.volume, "backup.tar")
    project.shell("echo after >/data/word")
    project.settle()
    expect("the runs", project.runs(), runs)
    with tarfile.open(home.work / "backup.tar") as archive:
        require(f"the backup has {archive.getnames()}", any(name.endswith("rows.db") for name in archive.getnames()))

    refused(home, "volume", "restore", project.volume, "backup.tar")
    home.mesh("stop", project.volume)
    home.mesh("volume", "restore", project.volume, "backup.tar")
    project.removed.update(ack.name for ack in project.acks() if ack.end > moment)
    home.mesh("restart", project.volume)
    project.settle()
    expect("the restored file", project.shell("cat /data/word"), "before")
    lose_home(project)
    expect("the restored file in the copy", project.shell("cat /data/word"), "before")


@event("ab", needs="docker")
def eject(project: Project) -> None:
    home, _ = project.start(sync=True)
    directory = project.domain.directory / "engine"
    directory.mkdir()
    docker = [str(directory / "docker"), "--host", f"unix://{directory}/docker.sock"]
    with open(directory / "log", "w") as log, subprocess.Popen([ENGINE, directory], stderr=log) as engine:
        try:
            until("docker to answer", lambda: (directory / "docker.sock").exists() and execute(*docker, "version"))
            home.mesh("eject", "--docker", " ".join(docker))
            name = f"p_{project.programs[0]}"
            container = execute(*docker, "create", "--volume", f"{name}:/data", "system", "true").strip()
            execute(*docker, "cp", f"{container}:/data", directory / "copy")
        finally:
            engine.terminate()
    wanted = {ack.name for ack in project.acks()}
    for place in (directory / "copy", project.below(home)):
        # The second place also shows that the server has released its locks.
        found = execute("sqlite3", place / "rows.db", "pragma integrity_check", "select name from t").split()
        expect(f"the integrity of {place}", found[0], "ok")
        expect(f"rows that {place} lacks", wanted - set(found), set())


@event(programs=TWO)
def move(project: Project) -> None:
    home, holder = project.start(sync=True, takeover=True)
    (third,) = set(project.domain.hosts) - {home, holder}
    for target in (third, None):
        goal = target or project.await_sync()[1]
        home.mesh("volume", "move", project.volume, goal.name)
        expect("the home", project.settle(takeover=True)[0], goal)
        require("the volume isn't served", project.is_served())


@event()
def moves_set_no_copy_aside(project: Project) -> None:
    """The copy stays on the third host, which must not get a later version than the move's last pass."""
    home, holder = project.start(sync=True)
    for _ in range(6):
        (target,) = set(project.domain.hosts) - {home, holder}
        home.mesh("volume", "move", project.volume, target.name)
        former, (home, holder) = holder, project.settle()
        expect(f"the versions that {former} has set aside", project.set_aside(former), [])


@event()
def two_moves_at_once(project: Project) -> None:
    project.keys["restart"] = "no"
    home, _ = project.start(sync="strict", takeover=True)
    for _ in range(4):
        others = [host for host in project.domain.hosts if host is not home]
        words = ("mesh", "volume", "move", project.volume, others[0].name)
        with ThreadPoolExecutor(2) as pool:
            moves = [move.result() for move in [pool.submit(host.run, *words) for host in others]]
        require(f"both moves have failed: {moves}", any(move.returncode == 0 for move in moves))
        home = project.settle(takeover=True)[0]
        expect("the home", home, others[0])
        expect("the versions that the new home has set aside", project.set_aside(home), [])


@event("ab")
def move_strict(project: Project) -> None:
    home, holder = project.start(sync="strict")
    home.mesh("volume", "move", project.volume, holder.name)
    expect("the home and the holder", project.settle(), (holder, home))


@event(programs=TWO)
def drain_home(project: Project) -> None:
    home, _ = project.start(sync=True)
    home.mesh("hosts", "drain", home.name)
    home.kill()
    project.settle()


@event()
def drain_holder(project: Project) -> None:
    home, holder = project.start(sync=True)
    (third,) = set(project.domain.hosts) - {home, holder}
    runs = project.runs()
    home.mesh("hosts", "drain", holder.name)
    sync = project.sync(home)
    require(f"the drain has ended at {sync}", sync["state"] == "in-sync" and third.name in sync["hosts"])
    holder.kill()
    expect("the home and the holder", project.settle(), (home, third))
    expect("the runs", project.runs(), runs)


@event("ab")
def drain_only_holder(project: Project) -> None:
    home, holder = project.start(sync=True)
    expect_text(home.mesh("hosts", "drain", holder.name), LOSS_WARNING)
    project.await_commits()
    home.mesh("hosts", "uncordon", holder.name)
    project.settle()


@event("ab")
def drain_only_holder_strict(project: Project) -> None:
    home, holder = project.start(sync="strict")
    expect_text(refused(home, "hosts", "drain", holder.name), "strict")
    expect("the home and the holder", project.settle(), (home, holder))


@event("ab")
def remove_only_holder_strict(project: Project) -> None:
    home, holder = project.start(sync="strict")
    expect_text(home.mesh("hosts", "remove", holder.name), "writes wait")
    project.await_state(home, "writes-wait")
    project.apply(sync=True)
    project.await_commits()
    project.verify()


@event("ab")
def upgrade(project: Project) -> None:
    home, _ = project.start(sync=True)
    runs, servers = project.runs(), home.servers()
    # One more byte makes another build of the same program.
    release = shutil.copytree(project.domain.bin, project.domain.directory / "next")
    for path in release.glob("mesh*"):
        with open(path, "ab") as file:
            file.write(b"\0")
    home.mesh("upgrade", release, "--ready-within", "60", seconds=300)
    project.settle()
    expect("the runs and the server", (project.runs(), home.servers()), (runs, servers))
    lose_home(project)


@event("ab")
def rollback(project: Project) -> None:
    project.apply(copies=2)
    project.await_commits()
    home, _ = project.start(sync=True)
    expect_text(home.mesh("rollback", "p/*"), LOSS_WARNING)
    project.await_commits()
    require("the volume is still served", not project.is_served())
    until("the state to vanish", lambda: not project.sync(home))
    home.mesh("rollback", "p/*")
    project.settle()
    require("the volume isn't served", project.is_served())

    project.keys["environment"] = {"VERSION": "2"}
    project.apply(sync=True)
    project.settle()
    before = (project.sync(home)["since"], home.servers())
    home.mesh("rollback", "p/*")
    project.settle()
    expect("the session's start and the server", (project.sync(home)["since"], home.servers()), before)


@event(needs="release", prepare=lambda domain: domain["c"].install(unpack_release(domain)))
def older_host(project: Project) -> None:
    host = project.domain.write(project.compose(sync=True))
    expect_text(refused(host, "apply"), "sync", r"\bc\b", "upgrade")
    expect("the rows", project.acks(), [])


@event("ab", needs="release")
def older_apply(project: Project) -> None:
    """Release 0.4.0 ignores the key at the top of a file."""
    older = unpack_release(project.domain) / "mesh"
    home, holder = project.start(sync=True, copies=2)
    project.keys["environment"] = {"VERSION": "2"}
    project.domain.write(project.compose(sync=True, copies=2), holder)
    done = holder.run(older, "apply")
    project.await_commits()
    if done.returncode == 0:
        for viewer in (home, holder):
            project.await_state(viewer, "dropped")
            project.await_verdict(viewer, is_bad=True)
        project.await_alert(home)
    project.apply(sync=True, copies=2)
    project.settle()
    project.await_verdict(home, is_bad=False)


@event("ab")
def binds_are_refused(project: Project) -> None:
    """Follows the advice of the refusal, and finds the bind's rows in the volume."""

    def with_mount(mount: str, **settings: object) -> JSON:
        compose = project.compose(**settings)
        compose["services"][project.programs[0]]["volumes"][-1] = mount
        source = mount.partition(":")[0]
        compose["volumes"] = {} if source == "./data" else {source: {}}
        return compose

    host = project.domain["a"]
    host.make_directory(host.work / "data")
    project.domain.apply(with_mount("./data:/data"))
    project.await_commits()
    runs = project.runs()
    said = refused(project.domain.write(with_mount("./data:/data", sync=True)), "apply")
    expect_text(said, "/data", "volumes:", "mesh volume backup", "mesh volume restore", "scratch", "independent")
    project.await_commits()
    expect("the runs", project.runs(), runs)

    host.mesh("stop", "p/*")
    commands = re.findall(r"mesh (volume (?:backup|restore) \S+ [^\s,;]*[^\s,;.])", said)
    for command in commands:
        host.mesh(*shlex.split(command))
    name = commands[-1].split()[2].removeprefix("p/")
    project.domain.apply(with_mount(f"{name}:/data", sync=True))
    project.volume = f"p/{name}"
    project.settle()


def mount_inside(project: Project) -> Host:
    """Starts the project without `sync`, mounts a file system in its volume, and returns its home."""
    project.apply()
    project.await_commits()
    home = project.domain.home(project.volume)
    inner = project.below(home) / "inner"
    execute("nsenter", f"--target={home.init}", "--mount", "--pid", "mount", "--mkdir", "-t", "tmpfs", "tmpfs", inner)
    return home


@event("ab")
def mounts_in_a_volume_are_refused(project: Project) -> None:
    # The home records a volume's mounts before each start. The launch may then fail at the mount, also without `sync`.
    mount_inside(project).run("mesh", "restart", project.volume)
    said = refused(project.domain.write(project.compose(sync=True)), "apply")
    expect_text(said, "sync", "mounted inside", "nothing was changed")


@event("ab")
def later_mount_is_reported(project: Project) -> None:
    home = mount_inside(project)
    expect_text(project.apply(sync=True), "sync doesn't protect", "contains a mount")
    expect_text(project.await_state(home, "catching-up", "alone")["says"], "contains a mount")
    project.await_verdict(home, is_bad=True)


def without_fuse(names: str) -> Callable[[Domain], None]:
    def prepare(domain: Domain) -> None:
        for name in names:
            domain[name].has_fuse = False

    return prepare


@event("ab", prepare=without_fuse("ab"))
def no_host_has_fuse(project: Project) -> None:
    expect_text(refused(project.domain.write(project.compose(sync=True)), "apply"), "/dev/fuse")
    expect("the rows", project.acks(), [])


@event(prepare=without_fuse("a"))
def one_host_lacks_fuse(project: Project) -> None:
    lacking = project.domain["a"]
    hosts = project.start(sync=True)
    require(f"the home and the holder are {hosts}", lacking not in hosts)
    expect_text(refused(lacking, "volume", "move", project.volume, lacking.name), "/dev/fuse")
    expect_text(json.dumps(lacking.json("check")["findings"]), "/dev/fuse")
    expect("the home and the holder", project.settle(), hosts)


@event("ab")
def open_run_blocks_turning_it_on(project: Project) -> None:
    """The server would wait for the run, which uses the volume directly, while the services are stopped."""
    project.apply()
    project.await_commits()
    runs, home, share = project.runs(), project.domain.home(project.volume), project.domain.share
    script = "touch /share/began; until [ -e /share/end ]; do sleep 0.1; done"
    run = subprocess.Popen(
        home.command("mesh", "run", "-T", project.volume, "sh", "-c", script), stdin=subprocess.DEVNULL
    )
    until("the run", (share / "began").exists)
    expect_text(refused(project.domain.write(project.compose(sync=True)), "apply"), "sync", "mesh run|one-off")
    project.await_commits()
    expect("the runs", project.runs(), runs)
    (share / "end").touch()
    expect("the run's exit code", run.wait(TIMEOUT), 0)
    project.apply(sync=True)
    project.settle()


@event("ab")
def strict_needs_a_host_for_the_copy(project: Project) -> None:
    hosts = project.start(sync="strict")
    runs = project.runs()
    project.keys["x-mesh"] = {"hosts": [hosts[0].name]}
    expect_text(refused(project.domain.write(project.compose(sync="strict")), "apply"), "strict")
    expect("the home and the holder", project.settle(), hosts)
    expect("the runs", project.runs(), runs)


@event("ab")
def down_and_up_strict(project: Project) -> None:
    home, _ = project.start(sync="strict")
    home.mesh("down")
    until("the state to vanish", lambda: project.sync(home).get("state") != "in-sync")
    home.mesh("up", "-d")
    project.settle()
    expect("the mode", project.sync(home).get("mode"), "strict")


@event()
def live_copy_is_not_removed(project: Project) -> None:
    home, holder = project.start(sync="strict")
    expect_text(refused(holder, "volume", "remove", project.volume), "sync")
    expect("the home and the holder", project.settle(), (home, holder))
