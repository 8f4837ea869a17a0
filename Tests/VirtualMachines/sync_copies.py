"""Cuts the power of a synchronous copy's home, of its holder, and of both. No acknowledged write may be lost.

Root and the ordinary user each have a domain of both machines, and one project in it. Their homes differ, so every cut
hits a home and a holder. Each case runs on both machines: for root on one, and for the user on the other.
"""

import contextlib
import json
import time
from collections.abc import Iterator
from typing import Any

from ledger import Ledger
from machine import BRIDGE, Machine, Shell, side_by_side
from reader import wait_for
from system import Site
from world import Failure

VOLUME = "synced/data"
# The image takes its programs from the machine's /usr. Its owners and times are fixed, so all hosts get the same one.
IMPORT = """mkdir -p tree/{data,tmp,usr} && ln -s usr/{bin,lib,lib64} tree && cp /srv/synced_writer.py tree &&
    chmod -R u=rwX,go=rX tree && chmod 777 tree/data &&
    tar -C tree --sort=name --owner=0 --group=0 --numeric-owner --mtime=@0 -cf tree.tar . &&
    mesh image import tree.tar writer"""
# An emulated machine may need more than the default second for a snapshot.
COMPOSE = """x-mesh: {{sync: {mode}, pause: 30s}}
services:
  writer:
    image: writer
    user: "70:70"
    init: true
    command: [/usr/bin/python3, /synced_writer.py, "{address}", "{port}"]
    volumes: ["/usr:/usr:ro", "data:/data"]
volumes:
  data:
"""
DIAGNOSIS = """mesh ps; mesh volume list; mesh logs synced/writer | tail -n 40
    state=/var/lib/mesh; [ $UID = 0 ] || state=.local/state/mesh
    tail -n 40 $state/volumes/.servers/*.log
    journalctl $([ $UID = 0 ] || echo --user) -q --no-pager -n 60 -u mesh-runner"""


class Project:
    def __init__(self, user: str, port: int, machines: list[Machine], origin: str) -> None:
        self.logins: dict[str, Shell] = {machine.name: getattr(machine, user) for machine in machines}
        self.name, self.port, self.origin = f"{user}'s project", port, origin
        self.ledger = Ledger(self.name, origin)

    @property
    def home(self) -> Shell:
        return self.logins[self.ledger.home]

    @property
    def holder(self) -> str:
        return next(host for host in self.logins if host != self.ledger.home)

    def deploy(self) -> None:
        first, second = self.logins.values()
        token = first.run(f"mesh invite --managers --port {self.port} 2>/dev/null").split()[-1]
        # On a slow machine the command ends with 1 before the host has become a manager.
        second.run(f"mesh join --port {self.port} {token} || :", "joined the domain")
        second.until("mesh hosts | grep 'this one'", " manager ")
        side_by_side(lambda login: login.run(IMPORT), [first, second])
        for login in (first, second):
            login.until("""mesh ps --wide --json | grep -o '"answers":true' | wc -l""", r"\b2$")
        # The cordon chooses the home. `hosts:` would also keep the copy from the other host.
        self.home.run(f"mesh hosts cordon {self.holder}")
        self.apply("true")
        self.home.run(f"mesh hosts uncordon {self.holder}")
        self.ledger.await_comparison(0)

    def apply(self, mode: str) -> None:
        self.home.write("synced/compose.yaml", COMPOSE.format(mode=mode, address=BRIDGE, port=self.ledger.port))
        self.home.run("cd synced && mesh apply")

    def await_sync(self, mode: str = "true") -> None:
        """Waits until both hosts say that the copy is in sync."""
        reports: dict[str, list[Any]] = {}

        def is_in_sync(login: Shell) -> bool:
            status, output = login.attempt("mesh volume list --json 2>/dev/null")
            listed = json.loads(output) if status == 0 else {}
            volumes = listed.get("volumes", []) + listed.get("elsewhere", [])
            reports[login.name] = [one["sync"] for one in volumes if one["volume"] == VOLUME and one["sync"]]
            return any((sync["mode"], sync["state"]) == (mode, "in-sync") and self.holder in sync["hosts"]
                       for sync in reports[login.name])

        wait_for(lambda: f"{self.name} to be in sync under {mode}: {reports}",
                 lambda: all(is_in_sync(self.logins[host]) for host in (self.ledger.home, self.holder)))
        print(f"--- {self.name} is in sync under {mode}", flush=True)

    def audit(self) -> None:
        self.await_sync()
        self.home.run(f"mesh volume copy {VOLUME}")

    def make_strict(self) -> None:
        """A slow holder counts as away, and under `true` the promise would then end until it is back."""

        def is_applied() -> bool:
            self.await_sync()
            try:
                self.apply("strict")
            except Failure as refusal:
                # The holder can also become slow between those two steps.
                if "has data that isn't in sync" not in str(refusal):
                    raise
                print(refusal, flush=True)
                return False
            return True

        wait_for(f"{self.name} to accept strict", is_applied)
        self.await_sync("strict")

    @contextlib.contextmanager
    def restarting_on(self, host: str) -> Iterator[None]:
        """After the block the service has to start on that host, with all acknowledged records."""
        earlier, self.ledger.home = self.ledger.comparisons, host
        yield
        self.ledger.await_comparison(earlier)

    def move_to_origin(self) -> None:
        if self.ledger.home != self.origin:
            with self.restarting_on(self.origin):
                self.home.run(f"mesh volume move {VOLUME} {self.origin}")


class Pair:
    def __init__(self, machines: list[Machine]) -> None:
        self.machines, self.begun = machines, time.monotonic()
        self.projects = [Project("root", 7400, machines, "a"), Project("user", 7401, machines, "b")]

    def announce(self, step: str) -> None:
        print(f"\n=== {step} ({time.monotonic() - self.begun:.0f} s)", flush=True)

    def cut_during_writes(self, *machines: Machine) -> None:
        for project in self.projects:
            project.ledger.hurries.set()
        side_by_side(lambda project: project.ledger.await_records(30), self.projects)
        Machine.cut_power(*machines)
        for project in self.projects:
            project.ledger.hurries.clear()

    def cut_one(self, machine: Machine, own: Project, held: Project) -> None:
        self.announce(f"{machine.name} is cut and returns, as the home of {own.name} and the holder of {held.name}")
        side_by_side(Project.await_sync, self.projects)
        self.cut_during_writes(machine)
        with own.restarting_on(machine.name):
            # The first record may have been on its way at the cut.
            held.ledger.await_records(2)
            machine.boot()
        side_by_side(Project.audit, self.projects)

    def cut_both(self, survivor: Machine, lost: Machine, own: Project, held: Project) -> None:
        self.announce(f"both are cut, and only {survivor.name} returns")
        held.make_strict()
        own.await_sync()
        self.cut_during_writes(survivor, lost)
        with own.restarting_on(survivor.name), held.restarting_on(survivor.name):
            survivor.boot()
            held.home.until("mesh ps", "synced/writer waits")
            held.home.run(f"mesh hosts drain {lost.name} --off --yes")
            # The only other host is off, so under `strict` the recovery's own syncs would wait.
            held.apply("true")
        side_by_side(lambda project: project.ledger.await_records(3), self.projects)

        self.announce(f"{lost.name} returns, and gets both copies")
        lost.boot()
        held.home.run(f"mesh hosts uncordon {lost.name}")
        side_by_side(Project.audit, self.projects)

    def run(self) -> None:
        self.announce("the domains and projects are made")
        for project in self.projects:
            project.deploy()
        for order in (1, -1):
            (machine, other), (own, held) = self.machines[::order], self.projects[::order]
            side_by_side(Project.move_to_origin, self.projects)
            self.cut_one(machine, own, held)
            self.cut_both(machine, other, own, held)
        for project in self.projects:
            project.ledger.require_no_fault()

    def diagnose(self) -> None:
        for machine in self.machines:
            for login in (machine.root, machine.user) if machine.process else ():
                print(f"\n--- the state of {login.name}\n{login.attempt(DIAGNOSIS)[1]}", flush=True)


def power_cuts(*sites: Site) -> None:
    machines = [site.machine for site in sites]
    pair = Pair(machines)
    # The installation isn't mesh's to flush.
    side_by_side(lambda machine: machine.root.run("sync"), machines)
    try:
        pair.run()
    except Failure:
        pair.diagnose()
        raise
