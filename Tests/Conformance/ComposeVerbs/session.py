"""Types commands in one project, and reads their effects from the journal that the project's programs write."""

import subprocess
import time
from pathlib import Path
from typing import Any

from projects import Command, Service, compose_file
from stages import COMMAND_TIMEOUT, Stage

# A result is final once no event has come for this many seconds.
QUIET = {True: 0.3, False: 1.0}
SETTLING_TIMEOUT = 20

Result = dict[str, Any]


class Session:
    def __init__(self, stage: Stage, directory: Path, home: str = "") -> None:
        self.stage, self.directory, self.home = stage, directory, home
        self.journal = directory.with_name(directory.name + "-journal")
        for path in (directory, self.journal):
            path.mkdir()
        (self.journal / "events").touch()
        self.steps = 0
        self.transcript = ""

    def events(self) -> list[list[str]]:
        """Each event is its kind, its service and the service's state."""
        return [line.split(" ", 2) for line in (self.journal / "events").read_text().splitlines(keepends=True)
                if line.endswith("\n")]

    def running(self) -> dict[str, str]:
        last = {name: (kind, state.strip()) for kind, name, state in self.events()}
        return {name: state for name, (kind, state) in sorted(last.items()) if kind not in ("end", "crash")}

    def warming(self) -> set[str]:
        return {name for name, kind in {name: kind for kind, name, _ in self.events()}.items() if kind == "start"}

    def type(self, services: list[Service], command: Command, expected: Result | None = None) -> Result:
        """If `expected` is given, programs that are still to start get time for that."""
        self.steps += 1
        (self.journal / "step").write_text(str(self.steps))
        (self.directory / "compose.yaml").write_text(compose_file(services, self.journal, self.home))
        first = len(self.events())
        words = command.words(self.stage.is_mesh)
        done = subprocess.run([*self.stage.program, *words], cwd=self.directory, stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, check=False, timeout=COMMAND_TIMEOUT)
        self.transcript += f"$ {' '.join(words)}\n{done.stdout}{done.stderr}"
        # The killed program takes the command of a crash along, with one exit code or another.
        result: Result = {"exit code": None if command.verb == "crash" else done.returncode}
        if command.verb in ("run", "exec"):
            result["output"] = done.stdout
        if "--wait" in command.flags:
            result["not yet healthy"] = sorted(self.warming() & {each.name for each in services if each.has_check})
        if command.verb in ("stop", "rm", "down"):
            result["running at the return"] = list(self.running())
        self.settle(expected)
        events = [(kind, name) for kind, name, _ in self.events()[first:]]
        result["running"] = self.running()
        result["started"] = sorted(name for kind, name in events if kind == "start")
        result["out of order"] = out_of_order(services, command, events)
        return result

    def settle(self, expected: Result | None) -> None:
        deadline = time.monotonic() + SETTLING_TIMEOUT
        count, since = -1, 0.0
        while time.monotonic() < deadline:
            if len(self.events()) != count:
                count, since = len(self.events()), time.monotonic()
            is_there = not self.warming() and (expected is None or self.running() == expected["running"])
            if is_there and time.monotonic() - since >= QUIET[self.stage.is_mesh]:
                return
            time.sleep(0.05)


def out_of_order(services: list[Service], command: Command, events: list[tuple[str, str]]) -> list[str]:
    """The dependencies that the events of one command have broken."""
    pairs = []
    for service in services:
        for name, condition in service.needs.items():
            if command.verb in ("stop", "down"):
                pairs.append((("end", service.name), ("term", name)))
            if command.verb in ("up", "start") and condition == "service_healthy":
                pairs.append((("healthy", name), ("start", service.name)))
    return [f"{' '.join(later)} before {' '.join(earlier)}" for earlier, later in pairs
            if earlier in events and later in events and events.index(later) < events.index(earlier)]
