"""Types commands in one project, and reads their effects from the journal that the project's programs write."""

import json
import os
import shutil
import subprocess
import time
from pathlib import Path
from typing import Any, NamedTuple

from projects import Command, Service, compose_file
from stages import COMMAND_TIMEOUT, Stage

# A result is final once no event has come for this many seconds.
QUIET = {True: 0.3, False: 1.0}
SETTLING_TIMEOUT = 20

Result = dict[str, Any]


class Event(NamedTuple):
    kind: str
    service: str
    process: str
    state: str


class Session:
    def __init__(self, stage: Stage, directory: Path, is_plain: bool, home: str = "") -> None:
        self.stage, self.directory, self.is_plain, self.home = stage, directory, is_plain, home
        self.program = stage.program if is_plain else stage.compose
        self.journal = directory.with_name(directory.name + "-journal")
        for path in (directory, self.journal):
            path.mkdir()
        (self.journal / "events").touch()
        self.steps = 0
        self.transcript = ""

    def run(self, words: list[str]) -> subprocess.CompletedProcess[str]:
        return subprocess.run(words, cwd=self.directory, stdin=subprocess.DEVNULL, capture_output=True, text=True,
                              check=False, timeout=COMMAND_TIMEOUT)

    def call(self, words: list[str]) -> subprocess.CompletedProcess[str]:
        done = self.run([*self.program, *words])
        self.transcript += f"$ {' '.join(words)}\n{done.stdout}{done.stderr}"
        return done

    def events(self) -> list[Event]:
        lines = (self.journal / "events").read_text().splitlines(keepends=True)
        return [Event(*line.strip().split(" ", 3)) for line in lines if line.endswith("\n")]

    def living(self) -> list[Event]:
        """The last event of each program that runs."""
        found = []
        for event in {event.process: event for event in self.events()}.values():
            try:
                os.close(os.open(self.journal / event.process, os.O_WRONLY | os.O_NONBLOCK))
            except OSError:
                continue
            found.append(event)
        return found

    def running(self) -> dict[str, str]:
        living = sorted((event.service, event.state) for event in self.living())
        return {name: " | ".join(state for other, state in living if other == name) for name, _ in living}

    def containers(self) -> list[dict[str, Any]]:
        listed = self.run([*self.stage.compose, "ps", "--all", "--format", "json"]).stdout
        return [json.loads(line) for line in listed.splitlines()]

    def type(self, services: list[Service], command: Command, expected: Result | None = None) -> Result:
        """If `expected` is given, programs that are still to start get time for that."""
        self.steps += 1
        (self.journal / "step").write_text(str(self.steps))
        (self.directory / "compose.yaml").write_text(compose_file(services, self.journal, self.home, self.is_plain))
        first = len(self.events())
        result = self.copy(command.names[0]) if command.verb == "cp" else self.outcome(command)
        if "--wait" in command.flags:
            warming = {event.service for event in self.living() if event.kind == "start"}
            result["not yet healthy"] = sorted(warming & {each.name for each in services if each.has_check})
        if command.verb in ("stop", "rm", "down"):
            result["running at the return"] = list(self.running())
        self.settle(expected)
        events = [(event.kind, event.service) for event in self.events()[first:]]
        result["running"] = self.running()
        result["started"] = sorted(name for kind, name in events if kind == "start")
        result["out of order"] = out_of_order(services, command, events)
        if not self.is_plain:
            result["containers"] = self.listed(expected)
        elif command.verb == "crash":
            self.await_listed_end(command.names[0])
        return result

    def outcome(self, command: Command) -> Result:
        done = self.call(command.plain_words(self.stage.is_mesh) if self.is_plain else command.words())
        # The killed program takes the command of a crash along, with one exit code or another.
        result: Result = {"exit code": None if command.verb == "crash" else done.returncode}
        if command.verb in ("run", "exec"):
            result["output"] = done.stdout
        if command.verb in ("ps", "config"):
            is_ids = command.flags[0].endswith("q")
            result["output"] = sorted(str(len(line)) if is_ids else line for line in done.stdout.splitlines())
        return result

    def copy(self, service: str) -> Result:
        """Copies a tree into the service and out again. The image has no tar."""
        sent, back = self.directory / "sent", self.directory / "back"
        for path in (sent, back):
            shutil.rmtree(path, ignore_errors=True)
        (sent / "inner").mkdir(parents=True, mode=0o750)
        (sent / "inner/file").write_text(f"step {self.steps}")
        (sent / "inner/file").chmod(0o640)
        (sent / "link").symlink_to("inner/file")
        there = f"{service}:/copy-{self.steps}"
        codes = [self.call(["cp", *ends]).returncode for ends in (["sent", there], [there, "back"])]
        files = [f"{path.relative_to(back)} {path.lstat().st_mode:o} {path.read_text() if path.is_file() else ''}"
                 for path in sorted(back.rglob("*"))]
        return {"exit code": codes, "output": files}

    def summary(self, row: dict[str, Any]) -> str:
        return f"{row['Name'].split('-', 1)[1]} {row['State']} {row['ExitCode']}"

    def listed(self, expected: Result | None) -> list[str]:
        """Another host reports the end of a program a moment after the program's own event."""
        deadline = time.monotonic() + SETTLING_TIMEOUT
        while True:
            found = sorted(map(self.summary, self.containers()))
            if expected is None or found == expected["containers"] or time.monotonic() > deadline:
                return found
            time.sleep(0.2)

    def await_listed_end(self, service: str) -> None:
        """`start` skips a service whose end hasn't been reported yet."""
        deadline = time.monotonic() + SETTLING_TIMEOUT
        while time.monotonic() < deadline and any(
                row["Service"] == service and row["State"] == "running" for row in self.containers()):
            time.sleep(0.2)

    def settle(self, expected: Result | None) -> None:
        deadline = time.monotonic() + SETTLING_TIMEOUT
        count, since = -1, 0.0
        while time.monotonic() < deadline:
            if len(self.events()) != count:
                count, since = len(self.events()), time.monotonic()
            is_there = all(event.kind == "healthy" for event in self.living()) and (
                expected is None or self.running() == expected["running"])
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
            if command.verb in ("up", "start") and condition != "service_started":
                pairs.append((("healthy" if condition == "service_healthy" else "end", name), ("start", service.name)))
    return [f"{' '.join(later)} before {' '.join(earlier)}" for earlier, later in pairs
            if earlier in events and later in events and events.index(later) < events.index(earlier)]
