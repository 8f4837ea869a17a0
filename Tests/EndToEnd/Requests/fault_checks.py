"""Kept-alive connections through lost hosts and processes, withdrawn permissions, and upgrades."""

import contextlib
import itertools
import json
import os
import shutil
import signal
import time
from pathlib import Path

from callers import Way
from change_checks import sidecar_process
from clients import (
    BOTH,
    RESET,
    Client,
    Figures,
    clients,
    connections,
    failures,
    is_unbroken,
    journal,
    replicas,
    summary,
)
from domain import config, kill, peer, published, separate, write
from policy_checks import deny, sign
from rollout_checks import expect_no_loss
from spread_checks import expect_spread, expect_thirds
from world import BIN, Unavailable, attempt, expect, run, until


def expect_moved(strike):
    """No GET fails. A gRPC call can't be retried, so it may fail if it is sent before the loss is noticed."""
    with separate(4) as domain, Figures() as figures:
        domain.apply(config("lost", **replicas(domain.hosts[1:], 3, BOTH)))
        with clients(domain.other, "lost", BOTH) as callers:
            for client in callers:
                client.wait(3)
                client.begin("GET /slow" if client.protocol == "http" else "GET /slow 3")
            strike(domain.hosts[-1])
            struck = time.monotonic()
            time.sleep(15)
            for client in callers:
                answers = client.stop()
                lost = [round(answer.begun - struck, 1) for answer in answers if answer.status != 200]
                is_served = not lost or (client.protocol == "grpc" and max(lost) < 2)
                figures.expect(
                    is_served and connections(answers) == 1 and max(answer.seconds for answer in answers) < 6,
                    f"{client.name}: {summary(answers)}" + (f"; sent at {lost} s" if lost else ""))


def fault_host_killed(_):
    expect_moved(kill)


def fault_host_cut_off(_):
    expect_moved(lambda host: run(f"ip -n switch link set dev {host.name} nomaster"))


def fault_nearest_hangs(_):
    """Clients that give up leave the only instance on their host out, although they merely close their connections."""
    with separate(3) as domain, Figures() as figures:
        domain.apply(config("hung", **replicas(domain.hosts)))
        with Client(published(domain.other, 8010)) as client:
            client.wait()
        until("all instances to run", lambda: all(instance_processes(host) for host in domain.hosts))
        [process] = instance_processes(domain.other)
        os.kill(process, signal.SIGSTOP)
        command = f"curl -s -o /dev/null -m 0.5 http://{domain.other.address}:8010/"
        deadline, served = time.monotonic() + 10, []
        while time.monotonic() < deadline:
            served.append(attempt(command).returncode == 0)
            time.sleep(0.05)
        figures.expect(served.count(False) <= 10 < served.count(True), f"{served.count(False)} of {len(served)} failed")


def instance_processes(host):
    family = [str(instance["launcher_pid"]) for instance in json.loads(
        attempt(f"{host.prefix} mesh status shop/hung --local --json").stdout or "{}").get("instances", [])]
    for process in family:
        family += attempt(f"pgrep -P {process}").stdout.split()
    return [int(process) for process in family if Path(f"/proc/{process}/comm").read_text() == "replica\n"]


def fault_callers_parser(domain):
    with (domain.workload("parsed", **replicas([domain.home])), Figures() as figures,
          clients(domain.other, "parsed") as callers):
        for client, workload in zip(callers, ("shop/client", "mesh/gateway"), strict=True):
            client.begin("GET /slow")
            os.kill(sidecar_process(domain.other, workload, "http"), signal.SIGKILL)
            time.sleep(3)
            answers = client.stop()
            is_reset = list(failures(answers))[:1] == [RESET]
            figures.expect(is_reset and answers[-1].status == 200, f"{client.name}: {summary(answers)}")
            expect_thirds(figures, client)


def fault_caller_exits(domain):
    """A POST arrives although its sender exits without reading the answer."""
    with domain.workload("inbox", **replicas([domain.home])), Figures() as figures:
        ways = [peer(host, "inbox", datapath=path) for host in domain.hosts for path in ("veth", "slirp")]
        for way, size in itertools.product([*ways, published(domain.other, 8010)], (5, 200_000)):
            mark = os.urandom(8).hex()
            request = f"POST /?{mark} HTTP/1.1\r\nHost: inbox\r\nContent-Length: {size}\r\n\r\n{'x' * size}"
            for _ in range(3):
                run(f"{way.prefix} socat -u -t 0 - TCP:{way.url.removeprefix('http://')}", stdin=request)
            deadline = time.monotonic() + 5
            while (count := len(journal()[mark])) < 3 and time.monotonic() < deadline:
                time.sleep(0.1)
            figures.expect(count == 3, f"{way.name}, {size} bytes: {count} of 3 arrived")


def caller_file(*calls):
    return write("configs/caller.yaml", {"mesh": 1, "namespace": "shop", "workload": "client", "calls": calls})


def expect_reset(domain, name, withdraw):
    """Both a busy and an idle connection are reset. A request in progress may get a 403 first."""
    launch = f"{domain.other.prefix} mesh-launch --config {caller_file(f'{name}:8080')} --"
    way = Way("client", launch, f"http://{name}.mesh:8080")
    with (domain.workload(name, **replicas([domain.home])), Figures() as figures,
          Client(way) as busy, Client(way) as idle):
        for client, order in ((busy, ["GET /slow"]), (idle, ["IDLE", 1])):
            client.wait(3)
            client.begin(*order)
        withdraw()
        withdrawn = time.monotonic()
        time.sleep(2)
        for kind, answers in (("busy", busy.stop()), ("idle", idle.answers())):
            end = next((answer for answer in answers if answer.status not in (200, 403)), answers[-1])
            delay = end.begun + end.seconds - withdrawn
            late = sum(answer.status == 200 for answer in answers if answer.begun > withdrawn)
            figures.expect(
                end.status == RESET and delay < 2 and not late,
                f"{kind}: {end.status} at {delay:+.1f} s from the command's end; {late} served afterwards")


def fault_calls_withdrawn(domain):
    def withdraw():
        caller_file()
        domain.other.run("mesh reload shop/client")

    expect_reset(domain, "uncalled", withdraw)


def fault_accepts_withdrawn(domain):
    keys = replicas([domain.home]) | {"accepts": ["admin"]}
    expect_reset(domain, "closing", lambda: domain.apply(config("closing", **keys)))


def fault_caller_locked(domain):
    try:
        expect_reset(domain, "guarded", lambda: domain.other.run("mesh policy lock shop/client --ttl 5m"))
    finally:
        domain.other.run("mesh policy unlock shop/client")


def copy_executables(directory):
    os.makedirs(directory)
    for name in ("", "-launch", "-sidecar", "-node", "-runner"):
        shutil.copy(BIN / f"mesh{name}", directory)
    return f"PATH={Path.cwd()}/{directory}:/usr/bin:/usr/sbin:/bin:/sbin"


@contextlib.contextmanager
def upgradable():
    """Yields a domain with shop/files, and a command that upgrades one host to a build with another checksum."""
    with separate(2, lambda host: copy_executables(f"{host.name}/bin")) as domain:
        release = f"{domain.home.name}/next"
        copy_executables(release)
        with open(f"{release}/mesh-sidecar", "ab") as file:
            file.write(b"next")
        domain.apply(config("files", **replicas([domain.home], 3, BOTH)))
        yield domain, f"mesh upgrade {release} --local --ready-within 60 --wait 3"


def fault_upgrade_gateway(_):
    """The old gateway finishes a download, and keeps its connections. A peer's download is reset with its sidecar."""
    with (upgradable() as (domain, upgrade), Figures() as figures, clients(domain.other, "files") as (inside, outside),
          clients(domain.other, "files", BOTH, ()) as loads):
        former = sidecar_process(domain.other, "mesh/gateway", "http")
        for client in (inside, outside):
            client.begin("GET /download?gateway", 1)
        until("the downloads to start", lambda: len(journal()["gateway"]) == 2)
        for client in loads:
            client.begin("GET /slow")
        domain.other.run(upgrade)
        time.sleep(2)
        Path("finish").touch()
        [whole], [cut] = outside.answers(), inside.answers()
        Path("finish").unlink()
        is_whole = whole.body.split() == [*map(str, range(len(whole.body) // 4096)), "end"]
        figures.expect(is_whole, f"{outside.name}: {whole.status}, {len(whole.body)} bytes in {whole.seconds:.0f} s")
        figures.expect(cut.status == RESET, f"{inside.name}: {cut.status}")
        for client in loads:
            answers = client.stop()
            figures.expect(is_unbroken(answers), f"{client.name}: {summary(answers)}")
        with Client(published(domain.other, 8010)) as fresh:
            for client in (inside, fresh):
                expect_thirds(figures, client)
        for client in (outside, *loads):
            client.process.terminate()
        until("the old gateway's parser to exit", lambda: not os.path.exists(f"/proc/{former}"), timeout=30)


def fault_upgrade_callees(_):
    """No short request fails. A download that outlasts `--wait` is reset, and isn't sent again."""
    with (upgradable() as (domain, upgrade), Figures() as figures, clients(domain.other, "files", BOTH) as loads,
          Client(peer(domain.other, "files")) as download):
        download.begin("GET /download?callees", 1)
        until("the download to start", lambda: journal()["callees"])
        for client in loads:
            client.begin("GET /slow")
        domain.home.run(upgrade)
        for client in loads:
            answers = client.stop()
            figures.expect(is_unbroken(answers), f"{client.name}: {summary(answers)}")
            client.wait(3)
        [cut] = download.answers()
        figures.expect(cut.status == RESET, f"the download: {cut.status} after {cut.seconds:.0f} s")
        expect(len(journal()["callees"]) == 1, "the download was sent again")


def user_spread_and_rollout(_):
    def as_user(host):
        run(f"install -d -o {user} {host.name}")
        return f"HOME={Path.cwd()}/{host.name} setpriv --reuid {user} --regid {run(f'id -g {user}')} --init-groups env"

    if not (user := os.environ.get("MESH_TEST_USER")):
        raise Unavailable("MESH_TEST_USER names no ordinary user")
    os.chmod(".", 0o755)
    shutil.chown("journal", user)
    with separate(2, as_user) as domain:
        expect_spread(domain, "spread", [domain.home])
        expect_no_loss(domain, "rolled", domain.hosts, 3, 2)
        with domain.workload("api", **replicas([domain.home], 1)):
            sign(domain, deny("GET /items/admin/*"))
            peer(domain.other, "api").wait().expect({"GET /items/admin/7": 403})


ALL = [
    fault_host_killed, fault_host_cut_off, fault_nearest_hangs, fault_callers_parser, fault_caller_exits,
    fault_calls_withdrawn, fault_accepts_withdrawn, fault_caller_locked, fault_upgrade_gateway, fault_upgrade_callees,
    user_spread_and_rollout]
