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
import projects
from projects import Service
from session import Session
from stages import HERE, DockerStage, Stage, execute

COMMANDS = 10
PARALLEL = 5

Step = dict[str, Any]
Sequences = dict[int, list[Step]]


def path(is_plain: bool) -> Path:
    return HERE / ("recorded.json" if is_plain else "recorded-compose.json")


def load(is_plain: bool) -> Sequences:
    stored = json.loads(path(is_plain).read_text()) if path(is_plain).exists() else {}
    return {int(seed): steps for seed, steps in stored.items()}


def changed_fields(service: Service) -> dict[str, Any]:
    defaults = asdict(Service(""))
    return {key: value for key, value in asdict(service).items() if value != defaults[key]}


def record(stage: Stage, directory: Path, seed: int, is_plain: bool) -> list[Step]:
    """A step has `services` if the project was edited before it."""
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


def record_all(seeds: list[int], is_plain: bool) -> None:
    sequences = load(is_plain)
    with tempfile.TemporaryDirectory(prefix="verbs.") as name:
        stage = DockerStage(Path(name))
        try:
            with ThreadPoolExecutor(PARALLEL) as pool:
                found = pool.map(lambda seed: record(stage, Path(name), seed, is_plain), seeds)
                sequences.update(zip(seeds, found, strict=True))
        finally:
            stage.close()
            blocks = [f'"{seed}": [\n' + ",\n".join(json.dumps(step, separators=(",", ":")) for step in steps) + "\n]"
                      for seed, steps in sorted(sequences.items())]
            path(is_plain).write_text("{\n" + ",\n".join(blocks) + "\n}\n")
