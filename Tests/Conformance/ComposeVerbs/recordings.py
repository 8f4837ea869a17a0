"""Records docker compose's results for generated sequences, and stores them."""

import json
import random
import tempfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path
from typing import Any

import dialect
import differences
import places
import projects
from projects import Service
from session import Session
from stages import HERE, DockerStage, Stage, execute

COMMANDS = 10
PARALLEL = 5

Step = dict[str, Any]
Sequences = dict[int, list[Step]]


def path(family: str) -> Path:
    return HERE / ("recorded.json" if family == "plain" else f"recorded-{family}.json")


def load(family: str) -> Sequences:
    stored = json.loads(path(family).read_text()) if path(family).exists() else {}
    return {int(seed): steps for seed, steps in stored.items()}


def changed_fields(service: Service) -> dict[str, Any]:
    defaults = asdict(Service(""))
    return {key: value for key, value in asdict(service).items() if value != defaults[key]}


def record(stage: Stage, directory: Path, seed: int, family: str) -> list[Step]:
    """A step has `services` if the project was edited before it."""
    if family == "places":
        return places.record(stage, directory, seed)
    is_plain = family == "plain"
    numbers = random.Random(seed)
    source = projects if is_plain else dialect
    known = differences.OF_PLAIN_VERBS if is_plain else differences.OF_COMPOSE
    services = source.draw_project(numbers)
    session = Session(stage, directory / f"shop{seed}", is_plain)
    steps: list[Step] = []
    states: dict[str, list[str]] = {}
    is_edited = True
    while len(steps) < COMMANDS:
        command = source.draw_command(services, numbers)
        situation = differences.Situation(command, services, states)
        # Most commands have nothing to do in a project that is down.
        is_idle = command.verb not in ("up", "create") and not states and (not steps or numbers.random() < 0.95)
        is_pointless = command.verb == "crash" and command.names[0] not in situation.running
        is_known = any(applies(situation) for applies in known.values())
        if is_idle or is_pointless or is_known or dialect.is_racy(command, services):
            continue
        step = {"command": asdict(command), "result": session.type(services, command)}
        steps.append(({"services": [changed_fields(each) for each in services]} if is_edited else {}) | step)
        states = {}
        for row in session.containers():
            states.setdefault(row["Service"], []).append(row["State"])
        is_edited = numbers.random() < 0.4
        if is_edited:
            projects.edit(services, numbers)
    execute([*stage.program, "--profile", "*", "down", "-v", "--remove-orphans"], session.directory)
    return steps


def record_all(seeds: list[int], family: str) -> None:
    sequences = load(family)
    with tempfile.TemporaryDirectory(prefix="verbs.") as name:
        stage = DockerStage(Path(name))
        try:
            with ThreadPoolExecutor(PARALLEL) as pool:
                found = pool.map(lambda seed: record(stage, Path(name), seed, family), seeds)
                sequences.update(zip(seeds, found, strict=True))
        finally:
            stage.close()
            blocks = [f'"{seed}": [\n' + ",\n".join(json.dumps(step, separators=(",", ":")) for step in steps) + "\n]"
                      for seed, steps in sorted(sequences.items())]
            path(family).write_text("{\n" + ",\n".join(blocks) + "\n}\n")
