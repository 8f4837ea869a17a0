"""The compose project `p`, with one service and one named volume for each program, and its acknowledged rows."""

import contextlib
import itertools
import os
import re
import shutil
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from domain import IMAGE, JSON, SYSTEM_MOUNTS, TIMEOUT, Domain, Failure, Host, until

HERE = Path(__file__).resolve().parent
PYTHON = ("/usr/bin/python3", "-B", "-S", "-E")
# Verified rows are removed, apart from this many of the oldest and of the newest. Each round then takes equally long.
KEPT_ROWS = 150


class Loss(Failure):
    """An acknowledged row is missing."""


class Ack(NamedTuple):
    name: str
    begin: float
    end: float

    @property
    def run(self) -> str:
        return self.name.partition("-")[0]


def require(what: str, is_true: object) -> None:
    if not is_true:
        raise Failure(what)


def expect(what: str, found: object, wanted: object) -> None:
    require(f"{what}: expected {wanted!a:.500}, found {found!a:.500}", found == wanted)


def expect_text(text: str, *patterns: str) -> None:
    for pattern in patterns:
        require(f"expected /{pattern}/ in: {text}", re.search(pattern, text))


def refused(host: Host, *words: str) -> str:
    """Returns the output of a command of mesh that has to fail."""
    done = host.run("mesh", *words)
    require(f"{host}$ mesh {' '.join(words)} should fail, but printed: {done.stdout}", done.returncode != 0)
    return done.stdout


def declare_off(lost: Host, viewer: Host) -> str:
    """Returns the output of `mesh hosts drain --off`, which refuses a host that was heard just now."""

    def is_missed() -> bool:
        return any(row["host"] == lost.name and not row["answers"] for row in viewer.json("ps", "--wide")["hosts"])

    until(f"{viewer} to miss {lost}", is_missed)
    return viewer.mesh("hosts", "drain", lost.name, "--off")


def find_gitea() -> str | None:
    return shutil.which("gitea") or shutil.which("gitea", path=HERE.parents[2] / ".build/tools/gitea/bin")


class Project:
    def __init__(self, domain: Domain, programs: Iterable[str] = ("sqlite-wal",), seed: int = 1) -> None:
        self.domain = domain
        self.seed = seed
        self.programs = list(programs)
        # The volume by which commands name the group.
        self.volume = f"p/{self.programs[0]}"
        # More keys for each service.
        self.keys: JSON = {"restart": "always", "stop_grace_period": "5s"}
        self.removed: set[str] = set()
        self.acked: dict[str, list[Ack]] = {program: [] for program in self.programs}
        self.offsets = dict.fromkeys(self.programs, 0)
        for name in ("programs.py", "history.py", "syncs.py"):
            shutil.copyfile(HERE / name, domain.share / name)
        (domain.share / "acks").mkdir()
        for program in self.programs:
            self.ack_file(program).touch()
            self.ack_file(program).chmod(0o666)
        if "gitea" in self.programs:
            (domain.directory / "gitea").mkdir()
            shutil.copy(find_gitea() or "gitea", domain.directory / "gitea/gitea")

    # The file

    def service(self, program: str) -> JSON:
        mounts = [*SYSTEM_MOUNTS, f"{self.domain.share}:/share", f"{program}:/data"]
        mounts += [f"{self.domain.directory}/gitea:/opt/gitea:ro"] * (program == "gitea")
        command = [*PYTHON, "/share/programs.py", "run", program]
        return {"image": IMAGE, "command": command, "init": True, "volumes": mounts, **self.keys}

    def compose(self, **settings: object) -> JSON:
        return {
            "name": "p",
            "x-mesh": {"shared": [str(self.domain.share)], **settings},
            "services": {program: self.service(program) for program in self.programs},
            "volumes": {program: {} for program in self.programs},
        }

    def apply(self, **settings: object) -> str:
        return self.domain.apply(self.compose(**settings))

    def start(self, **settings: object) -> tuple[Host, Host]:
        """Applies the file on the first host, and returns the home and the holder once rows are written in sync."""
        moment = time.monotonic()
        self.domain.apply(self.compose(**settings))
        self.await_commits(moment)
        return self.await_sync(bool(settings.get("takeover")))

    # What mesh reports

    def await_sync(self, takeover: bool = False) -> tuple[Host, Host]:
        entry = self.domain.await_sync(self.volume, takeover)
        holders = [name for name in entry["sync"]["hosts"] if name != entry["host"]]
        return self.domain[entry["host"]], self.domain[holders[0]]

    def sync(self, viewer: Host) -> JSON:
        return self.domain.volume(self.volume, viewer).get("sync") or {}

    def await_state(self, viewer: Host, *states: str) -> JSON:
        def probe() -> JSON:
            sync = self.sync(viewer)
            require(f"it lists {sync}", sync.get("state") in states)
            return sync

        return until(f"{viewer} to list the state {' or '.join(states)}", probe, 60)

    def await_verdict(self, viewer: Host, is_bad: bool) -> None:
        """Waits until `mesh check` has findings about the promise, with this verdict."""

        def probe() -> bool:
            found = [line for line in viewer.json("check")["findings"] if line["subject"] == "sync"]
            require(f"its findings are {found}", found and any(line["state"] == "bad" for line in found) == is_bad)
            return True

        until(f"mesh check on {viewer} to call sync {'bad' if is_bad else 'ok'}", probe, 30, pause=0.5)

    def await_alert(self, viewer: Host, is_raised: bool = True) -> None:
        def probe() -> bool:
            found = viewer.json("alerts")["troubles"]
            require(f"its alerts are {found}", any(alert["kind"] == "copy" for alert in found) == is_raised)
            return True

        until(f"the alert `copy` on {viewer} to {'begin' if is_raised else 'end'}", probe, 90, pause=0.5)

    def failed_audits(self) -> list[str]:
        """Returns the logs' lines about automatic audits. One that `mesh volume copy` runs fails that command."""
        lines = ((host, line) for host in self.domain.hosts for line in host.log().splitlines())
        return [f"{host}: {line}" for host, line in lines if "audit" in line]

    def audit(self) -> None:
        self.domain.home(self.volume).mesh("volume", "copy", self.volume)

    def set_aside(self, host: Host) -> list[str]:
        return [entry["volume"] for entry in host.json("volume", "list")["volumes"] if "@" in entry["volume"]]

    # Files

    def below(self, host: Host) -> Path:
        return host.volumes / self.volume

    def shell(self, script: str, host: Host | None = None) -> str:
        """Runs a script in the first service."""
        return (host or self.domain.running()[0]).mesh("exec", self.volume, "sh", "-ec", script).strip()

    def is_served(self) -> bool:
        return self.shell("stat -f -c %T /data").startswith("fuse")

    # Rows

    def ack_file(self, program: str) -> Path:
        return self.domain.share / "acks" / program

    def acks(self, program: str | None = None) -> list[Ack]:
        program = program or self.programs[0]
        with open(self.ack_file(program), "rb") as file:
            file.seek(self.offsets[program], os.SEEK_SET)
            for line in file:
                if line.endswith(b"\n"):
                    name, begin, end = line.decode().split()
                    self.acked[program].append(Ack(name, float(begin), float(end)))
                    self.offsets[program] += len(line)
        return self.acked[program]

    def runs(self) -> dict[str, str]:
        """Returns the run that has written each program's last row."""
        return {program: self.acks(program)[-1].run for program in self.programs}

    def await_commits(self, moment: float | None = None, seconds: float = TIMEOUT) -> dict[str, Ack]:
        """Returns each program's first row that was begun after this moment, by default now."""
        after = moment or time.monotonic()

        def probe() -> dict[str, Ack]:
            idle = [name for name in self.programs if not self.acks(name) or self.acks(name)[-1].begin <= after]
            require(f"none by {', '.join(idle)}", not idle)
            return {name: next(ack for ack in self.acks(name) if ack.begin > after) for name in self.programs}

        return until("commits", probe, seconds, pause=0.05)

    def stalls(self, moment: float) -> dict[str, float]:
        """Returns the duration of each program's longest commit that has ended after this moment."""
        return {
            program: max(ack.end - ack.begin for ack in self.acks(program) if ack.end > moment)
            for program in self.programs
        }

    def expect_no_commits(self, moment: float) -> None:
        late = [ack for program in self.programs for ack in self.acks(program) if ack.begin > moment]
        if late:
            raise Failure(f"{len(late)} rows were acknowledged, the first {late[0].end - moment:.2f} s later")

    def verify(self, lost_after: float | None = None) -> int:
        """Checks all programs while they run, and returns the number of rows acknowledged so far.

        With `lost_after`, rows of earlier runs may be missing if they were acknowledged after that moment.
        """
        home = self.domain.home(self.volume)

        def check(program: str) -> int:
            acks = list(self.acks(program))
            runs = [run for run, _ in itertools.groupby(ack.run for ack in acks)]
            require(f"two runs of {program} wrote at the same time: {runs}", len(runs) == len(set(runs)))
            wanted = [ack for ack in acks if ack.name not in self.removed]
            if lost_after:
                wanted = [ack for ack in wanted if ack.end < lost_after or ack.run == runs[-1]]
            spare = [] if program == "gitea" else [ack.name for ack in wanted[KEPT_ROWS:-KEPT_ROWS]]
            self.removed.update(spare)
            words = (*PYTHON, "/share/programs.py", "check", program)
            found = set(home.mesh("exec", "-i", f"p/{program}", *words, text=" ".join(spare)).split())
            if lost := [ack.name for ack in wanted if ack.name not in found]:
                self.removed.update(lost)
                raise Loss(f"{program} has lost {len(lost)} acknowledged rows, from {lost[0]} to {lost[-1]}")
            return len(acks)

        with ThreadPoolExecutor(len(self.programs)) as pool:
            return sum(pool.map(check, self.programs))

    def settle(self, takeover: bool = False) -> tuple[Host, Host]:
        """The end of most events: the programs write in sync, no row is lost, and the copy passes an audit."""
        self.await_commits()
        hosts = self.await_sync(takeover)
        self.verify()
        self.audit()
        return hosts

    def save_logs(self, target: Path) -> None:
        self.domain.save_logs(target)
        shutil.copytree(self.domain.share / "acks", target / "acks", dirs_exist_ok=True)
        for host, program in itertools.product(self.domain.running(), self.programs):
            with contextlib.suppress(Failure):
                text = host.run("mesh", "logs", "--local", "--tail", "200", f"p/{program}", seconds=20).stdout
                (target / host.name / f"{program}.txt").write_text(text)
