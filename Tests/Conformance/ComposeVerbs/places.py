"""Sequences that vary where and how a command is typed: directories, links, project names and variables.

Between the commands a sequence edits mounted files, moves a link, renames a service and keeps one-off runs open.
"""

import json
import random
import re
import subprocess
import time
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from projects import Command
from session import SETTLING_TIMEOUT, Result, Session
from stages import COMMAND_TIMEOUT, Stage

COMMANDS = 12
MOUNTED = ("one.conf", "conf.d/two", "key")
# Each is the start of a row in the guide's table of differences, and no sequence contains it.
DIFFERENCES = ("`up` after an edit of a mounted file, secret or config",)


@dataclass
class Place:
    """`#` stands for the seed, since the sequences of a run share their hosts."""

    directory: str
    options: list[str] = field(default_factory=list)
    variables: list[str] = field(default_factory=list)


# The places of a group are likely to be confused with each other.
GROUPS = [
    [Place("current#"), Place("current#/sub"), Place(".", ["-f", "current#/compose.yaml"]),
     Place(".", ["--project-directory", "current#"]), Place("releases/1#"), Place("main#", ["-p", "current#"])],
    [Place("releases/1#", ["-p", "site#"]), Place("releases/2#", ["-p", "site#"]),
     Place("main#", [], ["COMPOSE_PROJECT_NAME=site#"]), Place("named#"), Place("releases/2#")],
    [Place("app_#"), Place("app-#"), Place("App.#"), Place("main#", ["-p", "app#"]), Place("main#", ["-p", "app_#"]),
     Place("linked#")],
    [Place("main#"), Place("main#/envs/staging"), Place("main#", [], ["COMPOSE_ENV_FILES=test.env"]),
     Place("main#", ["--env-file", "test.env"]), Place("main#", [], ["COMPOSE_DISABLE_ENV_FILE=1"]), Place("main#/sub"),
     Place(".", ["--env-file", "main#/choice.env"]), Place(".", [], ["COMPOSE_FILE=main#/compose.yaml"])],
]
CHECKOUTS = ("releases/1#", "releases/2#", "main#", "named#", "app_#", "app-#", "App.#", "linked#")


class PlaceSession(Session):
    def __init__(self, stage: Stage, directory: Path, seed: int) -> None:
        super().__init__(stage, directory, is_plain=False, home="b" if stage.is_domain else "")
        self.seed, self.place, self.port, self.front = seed, Place("."), 0, "web"
        self.open_runs: list[subprocess.Popen[bytes]] = []
        for checkout in CHECKOUTS:
            for name in ("conf.d", "sub", "envs/staging"):
                self.path(f"{checkout}/{name}").mkdir(parents=True)
            self.write(f"{checkout}/.env", f"TAG={checkout[:3]}\nSECOND=own\n")
            self.write(f"{checkout}/sub/.env", "TAG=sub\n")
        self.write("main#/test.env", "TAG=test\nCOMPOSE_PROJECT_NAME=test#\n")
        self.write("main#/choice.env", "COMPOSE_FILE=main#/compose.yaml\nCOMPOSE_PROJECT_NAME=test#\n")
        self.write("main#/envs/staging/.env",
                   "COMPOSE_FILE=../../compose.yaml\nCOMPOSE_PROJECT_NAME=staging#\nTAG=st\n")
        self.path("linked#/compose.yaml").symlink_to(self.path("templates/stack.yaml"))
        self.path("templates").mkdir()
        self.path("current#").symlink_to(self.spelled("releases/1#"))
        for name in MOUNTED:
            self.change(f"edit {name}")
        self.write_projects()

    def spelled(self, text: str) -> str:
        return text.replace("#", str(self.seed))

    def path(self, name: str) -> Path:
        return self.directory / self.spelled(name)

    def write(self, name: str, text: str) -> None:
        self.path(name).write_text(self.spelled(text))

    def write_projects(self) -> None:
        def service(name: str, checkout: str) -> dict[str, Any]:
            return {"image": "verbs:1", "pull_policy": "never", "command": ["/program"], "secrets": ["key"],
                    "environment": {"NAME": f"${{COMPOSE_PROJECT_NAME}}/{name}", "LINGER": "0", "WARMUP": "0",
                                    "TAG": f"{checkout}:${{TAG:-none}}:${{SECOND:-none}}",
                                    "MOUNTED": "/one.conf /conf.d/two /run/secrets/key"},
                    "volumes": [f"{self.journal}:/journal", "./one.conf:/one.conf:ro", "./conf.d:/conf.d:ro"]}

        for checkout in CHECKOUTS:
            database = service("db", checkout) | ({"x-mesh": {"hosts": [self.home]}} if self.home else {})
            database["volumes"].append("data:/data")
            front = service(self.front, checkout) | {"depends_on": ["db"], "ports": ["127.0.0.1:${PORT}:80"]}
            document = {"services": {"db": database, self.front: front}, "volumes": {"data": {}},
                        "secrets": {"key": {"file": "./key"}}, "x-mesh": {"shared": [str(self.journal)]}}
            name = {"name": "site#"} if checkout == "named#" else {}
            self.write(f"{checkout}/compose.yaml", json.dumps(document | name))

    def change(self, action: str) -> None:
        kind, _, name = action.partition(" ")
        self.transcript += f"# {action}\n"
        if kind == "edit":
            for checkout in CHECKOUTS:
                self.write(f"{checkout}/{name}", f"{self.steps},")
        elif kind == "link":
            self.path("current#").unlink()
            self.path("current#").symlink_to(self.spelled(name))
        else:
            self.front = name
            self.write_projects()

    def words(self, words: list[str]) -> list[str]:
        variables = [f"PWD={self.path(self.place.directory)}", f"PORT={self.port}", *self.place.variables]
        start = [*variables, *self.stage.linked, *self.place.options]
        return [*self.stage.linked_start, *map(self.spelled, start), *words]

    def run(self, words: list[str]) -> subprocess.CompletedProcess[str]:
        return subprocess.run(self.words(words), cwd=self.path(self.place.directory), stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, check=False, timeout=COMMAND_TIMEOUT)

    def call(self, words: list[str]) -> subprocess.CompletedProcess[str]:
        done = self.run(words)
        self.transcript += f"{self.place} $ {' '.join(words)}\n{done.stdout}{done.stderr}"
        return done

    def containers(self) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.run(["ps", "--all", "--format", "json"]).stdout.splitlines()]

    def summary(self, row: dict[str, Any]) -> str:
        return f"{re.sub('-run-[0-9a-f]{12}$', '-run', row['Name'])} {row['State']}"

    def keep_open(self, command: Command) -> Result:
        """Starts a one-off run, and waits until its program has started."""
        count, deadline = len(self.events()), time.monotonic() + 3 * SETTLING_TIMEOUT
        self.transcript += f"{self.place} $ {' '.join(command.words())} &\n"
        with (self.journal / f"run{self.steps}.log").open("w") as log:
            process = subprocess.Popen(self.words(command.words()), cwd=self.path(self.place.directory),
                                       stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.open_runs.append(process)
        while process.poll() is None and len(self.events()) == count and time.monotonic() < deadline:
            time.sleep(0.05)
        self.transcript += (self.journal / f"run{self.steps}.log").read_text()
        return {"exit code": process.poll()}

    def step(self, step: dict[str, Any]) -> Result:
        """Takes the step's action, and types its command. A recorded step also has the expected result."""
        self.steps += 1
        (self.journal / "step").write_text(str(self.steps))
        if step["action"]:
            self.change(step["action"])
        self.place, self.port, command = Place(**step["place"]), step["port"], Command(**step["command"])
        first = len(self.events())
        result = self.keep_open(command) if command.verb == "run" and not command.program else self.outcome(command)
        self.settle(step.get("result"))
        started = sorted(event.service for event in self.events()[first:] if event.kind == "start")
        return result | {"running": self.running(), "started": started, "containers": self.listed(step.get("result"))}

    def close(self, steps: list[dict[str, Any]]) -> None:
        for step in {step["project"]: step for step in steps}.values():
            self.place = Place(**step["place"])
            self.run(["down", "-v", "--remove-orphans"])
        for process in self.open_runs:
            process.kill()
            process.wait()


def draw_command(numbers: random.Random, front: str, project: str, states: dict[str, str], is_stale: bool) -> Command:
    """`states` has the state of each of the project's services that exists."""
    some = numbers.choice([[], [], ["db"], [front]])
    has_orphan = bool(set(states) - {"db", front})
    up = Command("up", [] if has_orphan else some, ["-d", *["--remove-orphans"] * has_orphan])
    if is_stale:
        up = Command("up", [], [*up.flags, "--force-recreate"])
    report, is_whole = ["/program", "report", "0"], {"db", front} <= set(states)
    weighted = [
        (up, 12 if has_orphan or not states else 4),
        (Command("restart", some), (10 if is_stale else 2) * is_whole), (Command("stop", some), 1.5),
        (Command("start", some), 6 * (is_whole and "exited" in states.values())),
        (Command("down"), 1), (Command("down", [], ["-v"]), 2.5),
        (Command("down", [], [*numbers.choice([[], ["-v"]]), "--remove-orphans"]), 1.5),
        (Command("exec", ["db"], ["-T"], ["readlink", "/data/marker"]), 1),
        (Command("run", ["db"], ["--rm", "-T", "--no-deps"], report), 1.5),
        (Command("run", ["db"], ["--rm", "-T", "--no-deps", "-e", f"NAME={project}/run"]), 2.5),
        (Command("ps", [], ["-aq"]), 0.5), (Command("ps", [], ["--services"]), 0.5),
    ]
    if not states and numbers.random() < 0.5:
        return up
    return numbers.choices([command for command, _ in weighted], [weight for _, weight in weighted])[0]


def record(stage: Stage, directory: Path, seed: int) -> list[dict[str, Any]]:
    numbers = random.Random(seed)
    places = numbers.sample(GROUPS[seed % len(GROUPS)], 3)
    session = PlaceSession(stage, directory / f"shop{seed}", seed)
    steps: list[dict[str, Any]] = []
    ports: dict[str, int] = {}
    # The projects whose mounted files have been edited since they were last created.
    stale: set[str] = set()
    while len(steps) < COMMANDS:
        actions = [f"edit {numbers.choice(MOUNTED)}", "link releases/2#", "link releases/1#",
                   "rename " + {"web": "front", "front": "web"}[session.front], ""]
        is_linked = seed % len(GROUPS) == 0
        action = numbers.choices(actions, [2.5, 2 * is_linked, is_linked, 1, 6])[0] if steps else ""
        session.place, session.port = numbers.choice(places), 1
        project = json.loads(session.run(["config", "--format", "json"]).stdout)["name"]
        if action.startswith("edit"):
            stale.update(ports)
        port = ports.setdefault(project, 20_000 + seed % 1000 * 10 + len(ports))
        states = {row["Service"]: row["State"] for row in session.containers() if "-run-" not in row["Name"]}
        front = action.removeprefix("rename ") if action.startswith("rename") else session.front
        command = draw_command(numbers, front, project, states, project in stale and bool(states))
        if command.verb == "up" and (not states or "--force-recreate" in command.flags):
            stale.discard(project)
        step = {"action": action, "place": asdict(session.place), "project": project, "port": port,
                "command": asdict(command)}
        steps.append(step | {"result": session.step(step)})
    session.close(steps)
    return steps
