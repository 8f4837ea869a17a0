"""Ten guests under docker keep calling while each of three managers is moved, switched off, removed and replaced."""

import contextlib
import json
import time
from pathlib import Path

from calls import Connection, calling, inbound, load, start_database
from engine_checks import BESIDE, RESTRICTED, container, logs, secret, wait_ready
from images import WEB
from world import Host, attempt, expect, kill, run, succeeds, until

GUESTS = 10
# Guests renew their certificates after half of this time.
CERTIFICATE_SECONDS = 120


class Guest:
    def __init__(self, stack, number, token="kept"):
        self.number, self.calls = number, []
        self.app = stack.enter_context(container(f"--add-host db:127.0.0.2 {WEB}"))
        self.sidecar = stack.enter_context(
            container(f"--network container:{self.app} {RESTRICTED} {secret(token)} {BESIDE}"))
        self.caller = stack.enter_context(contextlib.ExitStack())
        self.start_calling()

    def start_calling(self):
        wait_ready(self.sidecar)
        network = f"nsenter --net --target {run(f'docker inspect -f {{{{.State.Pid}}}} {self.app}')}"
        name = f"guest-{self.number}-{len(self.calls)}"
        self.calls.append(self.caller.enter_context(calling(name, network, "127.0.0.2 5432", 0.5)))

    def restart(self):
        """The sidecar's directory is a tmpfs, so it has to join again."""
        self.caller.close()
        run(f"docker restart {self.sidecar}")
        self.start_calling()

    @property
    def renewals(self):
        return logs(self.sidecar).count("this is guest") - len(self.calls)


def new_host(number, address=None):
    host = Host(number, address)
    host.prefix += f" MESH_ISSUER_SECONDS={CERTIFICATE_SECONDS}"
    return host


def join(inviter, host, options):
    host.run(f"mesh join --host {host.name} {inviter.run(f'mesh invite {options}').split()[-1]}")
    host.listed_name = host.name
    return host


def listed(host):
    return {entry["host"]: entry for entry in json.loads(host.run("mesh hosts --json"))}


def replace(manager, remover, number, restarted, steps):
    """The first successor takes the former address, so that one address in the token outlasts all three managers."""
    former = manager.address
    manager.change_address(f"10.79.0.{number + 20}")
    until("the new address", lambda: manager.address in str(listed(remover)[manager.listed_name]))
    time.sleep(CERTIFICATE_SECONDS / 2 + 5)
    steps()
    manager.switch_off()
    for guest in restarted:
        guest.restart()
    steps()
    output = remover.run(f"mesh hosts remove {manager.listed_name} --keep-guests")
    print("  " + "; ".join(line for line in output.splitlines() if "guest" in line or "removed host" in line))
    successor = join(remover, new_host(number, former if number == 15 else None), "--managers")
    steps()
    return successor


def expect_stolen_token_ends(stack, stolen, remover, worker):
    """The stolen manager keeps running, and doesn't hear of its removal."""
    stolen.invite_guests(Path("secrets/stolen/mesh-token"))
    guest = Guest(stack, "stolen", "stolen")
    name = logs(guest.sidecar).split("this is guest ")[1].split()[0]
    until("the guest to be listed", lambda: remover.run("mesh hosts --guests").count("shop/web") > 2 * GUESTS)
    for host in listed(remover).values():
        if host["host"] != stolen.listed_name:
            run(f"ip -n {stolen.name} route add blackhole {host['addresses'][0].split(':')[0]}")
    with Connection(f"docker exec -i {guest.app}") as connection:
        done = attempt(f"{remover.prefix} mesh hosts remove {stolen.listed_name}")
        expect(done.returncode == 0 and "--keep-guests" in done.stderr, f"the removal has no warning: {done}")
        connection.expect_cut()
    for _ in range(2):
        time.sleep(10)
        called = attempt(f"docker exec -i {guest.app} socat -T 10 - TCP:db:5432", stdin="ping\n")
        expect("ping" not in called.stdout, "a guest of the removed manager's token has called shop/db")
        names = [entry["name"] for entry in json.loads(worker.run("mesh hosts --guests --json"))]
        expect(name not in names, f"a host has accepted {name}: {names}")
        expect(len(names) == GUESTS, f"{len(names)} guests are listed, and not {GUESTS}: {names}")
        attempt(f"docker restart {guest.sidecar}")


def docker_managers_replaced(_):
    first = new_host(11)
    first.listed_name = "machine"
    managers = [first, *(join(first, new_host(number), "--managers") for number in (12, 13))]
    worker = join(first, new_host(14), "--may-run shop/*")
    hosts = [*managers, worker]
    with contextlib.ExitStack() as stack:
        stack.callback(lambda: [kill(host) for host in hosts])
        start_database(worker)
        first.invite_guests(Path("secrets/kept/mesh-token"))
        guests = [Guest(stack, number) for number in range(GUESTS)]
        staying, restarting = guests[:GUESTS // 2], guests[GUESTS // 2:]
        with contextlib.ExitStack() as traffic:
            incoming = traffic.enter_context(load(worker, 0.2))
            connections = [traffic.enter_context(Connection(f"docker exec -i {guest.app}")) for guest in staying]
            while (connection := inbound(worker)).server not in [guest.app for guest in staying]:
                connection.__exit__()
            connections.append(traffic.enter_context(connection))
            for number in (15, 16, 17):
                managers.append(replace(
                    managers.pop(0), managers[0], number, restarting, lambda: [each.echo() for each in connections]))
                hosts.append(managers[-1])
            expect_stolen_token_ends(stack, managers[-1], managers[0], worker)
            for connection in connections:
                connection.echo()
            results = {"incoming": incoming(), "outgoing": [
                call for guest in guests for calls in guest.calls for call in calls()]}
        lost = {way: [call for call in calls if call[1] != "ok"] for way, calls in results.items()}
        renewals = min(guest.renewals for guest in staying)
        for way, calls in results.items():
            print(f"  {len(lost[way])} of {len(calls)} {way} calls failed")
        print(f"  each guest that kept its state renewed its certificate at least {renewals} times")
        expect(not any(lost.values()), f"calls were lost: {lost}"[:2000])
        expect(renewals >= 2, "too few renewals")
        for guest in guests:
            expect(succeeds(f"docker exec {guest.sidecar} mesh-launch --ready"), f"guest {guest.number} isn't ready")


ALL = [docker_managers_replaced]
