"""Kills the holder, the volume server and the home in turn, under load, and verifies every acknowledged row."""

import random
import statistics
import time
from collections import defaultdict

from domain import Failure, Host, until
from project import Loss, Project, expect, require

VICTIMS = ("holder", "server", "home")
TITLES = {
    "holder": "the longest commit when the holder dies",
    "server": "the next commit after the server dies",
    "home": "the next commit after the home dies",
}


def spell(figures: dict[str, float]) -> str:
    return ", ".join(f"{program} {seconds:.1f} s" for program, seconds in figures.items())


class Kills:
    def __init__(self, project: Project, returns_early: bool) -> None:
        self.project = project
        self.domain = project.domain
        self.random = random.Random(project.seed)
        self.returns_early = returns_early
        self.figures: dict[str, list[dict[str, float]]] = defaultdict(list)
        self.passed = 0

    def run(self, count: int) -> None:
        self.project.start(sync=True, takeover=True)
        for number in range(count):
            began = time.monotonic()
            report = self.round(VICTIMS[number % 3], is_silent=number // 3 % 2 == 0)
            self.passed += 1
            print(f"passed kill {number + 1} ({time.monotonic() - began:.0f} s): {report}", flush=True)
        self.project.settle(takeover=True)

    def round(self, victim: str, is_silent: bool) -> str:
        project = self.project
        # Drawn in every round, so that a seed's moments don't depend on the options.
        has_audit, delay, absence = self.random.random() < 0.25, self.random.uniform(0, 1.5), self.random.uniform(0, 9)
        project.await_sync(takeover=True)
        self.remove_set_aside()
        # A passed audit would clear this.
        trouble = self.domain.volume(project.volume)["trouble"] or ""
        require(trouble, "audit" not in trouble)
        if has_audit:
            project.audit()
        time.sleep(delay)
        home, holder = project.await_sync(takeover=True)
        runs = project.runs()

        host = holder if victim == "holder" else home
        if victim == "server":
            moment, title = host.kill_processes(host.servers()), f"server on {host}"
        else:
            moment, title = host.kill(is_silent), f"{victim} {host}, {'silently' if is_silent else 'with resets'}"
        # A commit can begin between the signal and the end of its program.
        dead = time.monotonic()
        try:
            if self.returns_early and not host.is_on:
                time.sleep(absence)
                host.boot()
                title += f", back after {absence:.1f} s"
            if victim != "holder":
                until("new runs", lambda: not runs.items() & project.runs().items(), pause=0.05)
            project.await_commits(dead)
            figures = project.stalls(moment) if victim == "holder" else self.first_commits(runs, moment)
            if not host.is_on:
                host.boot()
            rows = self.verify(home if victim != "home" else None)
            if victim == "holder":
                expect("the programs' runs", project.runs(), runs)
            expect("failed audits", project.failed_audits(), [])
        except Failure as failure:
            raise type(failure)(f"{title}: {failure}") from None
        self.figures[victim].append(figures)
        return f"{title}; {'longest' if victim == 'holder' else 'next'} commit: {spell(figures)}; {rows} rows"

    def first_commits(self, former_runs: dict[str, str], moment: float) -> dict[str, float]:
        return {
            program: next(ack.end for ack in self.project.acks(program) if ack.end > moment and ack.run != run) - moment
            for program, run in former_runs.items()
        }

    def verify(self, home: Host | None) -> int:
        def agreed_home() -> Host | None:
            names = {self.domain.volume(self.project.volume, viewer)["host"] for viewer in self.domain.hosts}
            return self.domain[names.pop()] if len(names) == 1 else None

        found = until("all hosts to name one home", agreed_home)
        expect("the home", found, home or found)
        return self.project.verify()

    def remove_set_aside(self) -> None:
        for host in self.domain.hosts:
            if names := self.project.set_aside(host):
                host.mesh("volume", "remove", *names)

    def summarize(self) -> None:
        for victim, rounds in self.figures.items():
            for name, choose in (("median", statistics.median), ("maximum", max)):
                figures = {program: choose(row[program] for row in rounds) for program in self.project.programs}
                print(f"{TITLES[victim]}, {name} of {len(rounds)}: {spell(figures)}")


def control(project: Project) -> None:
    """Shows that the verification can fail: without `sync`, a takeover loses rows."""
    project.apply(takeover=True)
    project.await_commits()
    domain = project.domain
    until("the takeover to be ready", lambda: domain.volume(project.volume)["takeover"]["ready"])
    project.audit()
    project.verify()
    project.await_commits()
    home = domain.home(project.volume)
    home.kill()
    project.await_commits()
    until("a new home", lambda: domain.home(project.volume) is not home)
    try:
        project.verify()
    except Loss:
        return
    raise Failure("no row is missing after a takeover from an older copy")
