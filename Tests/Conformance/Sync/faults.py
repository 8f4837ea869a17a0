"""Events in which a process, a host or a disk fails, and the audit."""

import contextlib
import os
import signal
import time

from domain import Domain, Host, execute, until
from event import event
from project import Project, declare_off, expect, expect_text, refused, require
from promise import BEYOND_AWAY, BEYOND_TAKEOVER

THREE = ("sqlite-wal", "sqlite-journal", "maildir")


def restart_runner(host: Host) -> None:
    host.kill_processes(host.find("mesh-runner", "--detach"))
    host.succeed("mesh-runner", "--detach")


@event("ab")
def runner_restarts(project: Project) -> None:
    home, holder = project.start(sync=True)
    before = (project.runs(), home.servers())
    for host in (home, holder):
        restart_runner(host)
        project.settle()
        expect(f"the runs and the server after the restart on {host}", (project.runs(), home.servers()), before)


@event("ab")
def runner_is_dead(project: Project) -> None:
    """Without a lease the server stores the mark `alone` itself."""
    home, _ = project.start(sync=True)
    runs = project.runs()
    home.kill_processes(home.find("mesh-runner", "--detach") + home.find("mesh", "host-agent"))
    project.await_commits(seconds=30)
    home.succeed("mesh-runner", "--detach")
    project.settle()
    expect("the runs", project.runs(), runs)


@event("ab", programs=THREE)
def server_crashes(project: Project) -> None:
    project.keys["restart"] = "no"
    home, _ = project.start(sync=True)
    runs = project.runs()
    home.kill_processes(home.servers())
    until("new runs", lambda: not runs.items() & project.runs().items())
    project.settle()


@event("ab")
def server_crashes_while_syncs_wait(project: Project) -> None:
    home, holder = project.start(sync="strict")
    holder.kill()
    moment = time.monotonic()
    project.await_state(home, "writes-wait")
    servers = home.servers()
    home.kill_processes(servers)
    until("a new server", lambda: set(home.servers()) - set(servers))
    time.sleep(BEYOND_AWAY)
    project.expect_no_commits(moment)
    holder.boot()
    project.settle()


def thin_disk(domain: Domain) -> None:
    """Gives host a an ext4 whose device fails writes once the file system below it is full."""
    host, backing = domain["a"], domain.directory / "backing"
    execute("mount", "--mkdir", "-t", "tmpfs", "-o", "size=64m", "tmpfs", backing)
    execute("mkfs.ext4", "-q", "-O", "^has_journal", "-E", "lazy_itable_init=0", backing / "disk", "200M")
    for path in (host.state, host.volumes):
        host.make_directory(path, 0o700)
    execute("mount", "-o", "loop,errors=continue", backing / "disk", host.volumes)
    host.make_directory(host.volumes, 0o700)


@event("ab", prepare=thin_disk)
def local_sync_fails(project: Project) -> None:
    backing = project.domain.directory / "backing"
    home, holder = project.start(sync=True)
    servers = home.servers()
    with contextlib.suppress(OSError), open(backing / "filler", "wb", buffering=0) as filler:
        while True:
            filler.write(bytes(1 << 20))
    refused(home, "exec", project.volume, "dd", "if=/dev/urandom", "of=/data/large", "bs=1M", "count=8", "conv=fsync")
    until("the server to exit", lambda: not set(servers) & set(home.servers()), 30)
    moment = time.monotonic()
    (backing / "filler").unlink()
    until("the service to wait", lambda: "waits" in home.run("mesh", "ps").stdout, 30)
    time.sleep(BEYOND_AWAY)
    project.expect_no_commits(moment)
    home.mesh("volume", "restore", project.volume)
    project.await_commits()
    until("the holder to be the home", lambda: project.domain.home(project.volume) is holder)
    project.verify()


@event("ab", programs=THREE)
def home_returns_first(project: Project) -> None:
    home, holder = project.start(sync=True)
    home.kill()
    home.boot()
    expect("the home and the holder", project.settle(), (home, holder))
    expect("volumes set aside", project.set_aside(home) + project.set_aside(holder), [])


@event(programs=THREE)
def holder_takes_over(project: Project) -> None:
    home, holder = project.start(sync=True, takeover=True)
    (third,) = set(project.domain.hosts) - {home, holder}
    home.mesh("hosts", "cordon", third.name)
    until("the cordon", lambda: any(row["duty"] != "open" for row in holder.json("ps", "--wide")["hosts"]))
    home.kill()
    project.await_commits()
    project.await_verdict(holder, is_bad=True)
    home.boot()
    expect("the home and the holder", project.settle(takeover=True), (holder, home))
    require("the former home has set nothing aside", project.set_aside(home))


@event("ab", programs=THREE)
def holder_reboots(project: Project) -> None:
    home, holder = project.start(sync=True)
    runs = project.runs()
    holder.kill()
    holder.boot()
    project.settle()
    expect("the runs", project.runs(), runs)
    home.kill()
    declare_off(home, holder)
    project.await_commits()
    project.verify()


@event()
def addresses_change(project: Project) -> None:
    project.start(sync="strict")
    runs = project.runs()
    for role in (0, 1):
        host = project.await_sync()[role]
        former, host.address = host.address, f"{project.domain.prefix}.{100 + role}"
        commands = f"address del {former}/24 dev eth0\naddress add {host.address}/24 dev eth0\n"
        commands += f"route add default via {project.domain.address}\n"
        execute("nsenter", f"--target={host.init}", "--net", "ip", "-batch", "-", text=commands)
        project.settle()
    expect("the runs", project.runs(), runs)


@event("ab")
def holder_is_set_back(project: Project) -> None:
    """The holder returns with less than it has acknowledged, so a new session has to start."""
    home, holder = project.start(sync=True)
    image = save_disk(holder)
    project.await_commits(time.monotonic() + 2)
    holder.kill()
    set_back(holder, image)
    holder.boot()
    project.settle()
    home.kill()
    declare_off(home, holder)
    project.await_commits()
    project.verify()


@event(programs=THREE)
def all_hosts_reboot(project: Project) -> None:
    project.start(sync=True, takeover=True)
    for host in project.domain.hosts:
        host.cut_off()
    for host in project.domain.hosts:
        host.kill()
    for host in project.domain.hosts:
        host.boot()
    project.settle(takeover=True)


@event(programs=THREE)
def only_the_holder_returns(project: Project) -> None:
    home, holder = project.start(sync=True, takeover=True)
    for host in (home, holder):
        host.cut_off()
    for host in (holder, home):
        host.kill()
    holder.boot()
    project.await_commits()
    expect("the home", project.settle()[0], holder)


def save_disk(host: Host) -> str:
    """Copies the state of a running host at one moment, as a hypervisor would."""
    image = str(host.directory / "image")
    copy = ("rsync", "-aHAX", "--numeric-ids", "--checksum", "--delete", f"{host.state}/", image)
    pids = list(host.processes())
    for number in (signal.SIGSTOP, signal.SIGCONT):
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)
        if number == signal.SIGSTOP:
            execute(*copy)
    return image


def set_back(host: Host, image: str) -> None:
    """Files that still exist keep their inodes, as in a real image."""
    execute("rsync", "-aHAX", "--numeric-ids", "--checksum", "--inplace", "--delete", f"{image}/", host.state)


@event("ab")
def home_is_set_back(project: Project) -> None:
    home, holder = project.start(sync=True)
    image = save_disk(home)
    project.settle()
    # An image from the last second looks like a power cut.
    project.await_commits(time.monotonic() + 3)
    home.kill()
    moment = time.monotonic()
    set_back(home, image)
    home.boot()
    until("the service to wait", lambda: "volume restore" in home.run("mesh", "ps").stdout, 60)
    project.expect_no_commits(moment)
    home.mesh("volume", "restore", project.volume)
    expect("the home", project.settle()[0], holder)


@event("ab")
def older_home_is_accepted(project: Project) -> None:
    """The accepted data starts a new session, and the copy with the later writes is set aside."""
    home, holder = project.start(sync=True)
    project.shell("echo older | dd of=/data/word conv=fsync status=none")
    saved_at = time.monotonic()
    image = save_disk(home)
    project.settle()
    project.shell("echo newer | dd of=/data/word conv=fsync status=none")
    project.await_commits(time.monotonic() + 3)
    home.kill()
    project.removed.update(ack.name for ack in project.acks() if ack.end > saved_at)
    set_back(home, image)
    home.boot()
    until("the service to wait", lambda: "volume restore" in home.run("mesh", "ps").stdout, 60)
    home.mesh("volume", "accept", project.volume)
    expect("the home and the holder", project.settle(), (home, holder))
    require("the holder has set nothing aside", project.set_aside(holder))
    home.kill()
    declare_off(home, holder)
    expect("the file in the new copy", project.shell("cat /data/word"), "older")


@event()
def home_is_set_back_with_takeover(project: Project) -> None:
    home, _ = project.start(sync=True, takeover=True)
    image = save_disk(home)
    home, _ = project.settle(takeover=True)
    project.await_commits(time.monotonic() + 3)
    home.kill()
    set_back(home, image)
    home.boot()
    project.await_commits(seconds=BEYOND_TAKEOVER * 4)
    project.settle(takeover=True)


@event("ab")
def audit_finds_a_change_below(project: Project) -> None:
    home, holder = project.start(sync=True)
    project.shell("echo served | dd of=/data/word conv=fsync status=none")
    project.audit()
    (project.below(home) / "word").write_text("direct\n")
    expect_text(refused(home, "volume", "copy", project.volume), "audit|differ")

    def reports() -> list[bool]:
        findings = [line for line in home.json("check")["findings"] if line["state"] == "bad"]
        return ["audit" in str(text) for text in (project.domain.volume(project.volume, home)["trouble"], findings)]

    until("mesh volume list and mesh check to report the audit", lambda: all(reports()), 30)
    project.settle()
    until("the reports to end after a passed audit", lambda: not any(reports()), 30)
    home.kill()
    declare_off(home, holder)
    expect("the file in the repaired copy", project.shell("cat /data/word"), "direct")


@event("ab")
def audit_finds_a_damaged_copy(project: Project) -> None:
    home, holder = project.start(sync=True)
    digest = project.shell("head -c 300k /dev/urandom >/data/large; sync /data/large; cksum /data/large")
    project.audit()
    (stored,) = holder.volumes.glob(f".snapshots/copy-*/files/{(project.below(home) / 'large').stat().st_ino}")
    for damage in (lambda: stored.write_bytes(stored.read_bytes()[::-1]), stored.unlink):
        damage()
        expect_text(refused(home, "volume", "copy", project.volume), "audit|differ")
        project.settle()
    home.kill()
    declare_off(home, holder)
    expect("the file in the repaired copy", project.shell("cksum /data/large"), digest)
