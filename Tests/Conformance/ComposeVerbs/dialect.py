"""Generated projects and commands for `mesh compose`, which gets exactly the words that docker compose gets."""

import random

import projects
from projects import Command, Service

TESTS = "tests"


def draw_project(numbers: random.Random) -> list[Service]:
    """Adds anonymous volumes, a job that others wait for, and a service that runs tests under a profile."""
    services = projects.draw_project(numbers)
    for service in services:
        service.has_anonymous = numbers.random() < 0.3
        service.follows = [name for name in service.needs if numbers.random() < 0.3]
    if len(services) > 2 and numbers.random() < 0.4:
        job = services[1]
        job.exit_code, job.has_check = 0, False
        for service in services[2:]:
            if job.name in service.needs or service is services[2]:
                service.needs[job.name] = "service_completed_successfully"
                service.follows = [name for name in service.follows if name != job.name]
    needed = services[0]
    condition = "service_healthy" if needed.has_check else "service_started"
    return [Service(TESTS, needs={needed.name: condition}, exit_code=numbers.choice([0, 3])), *services]


def draw_command(services: list[Service], numbers: random.Random) -> Command:
    chosen = numbers.choice([service for service in services if service.name != TESTS])
    one = [chosen.name]
    some = one if numbers.random() < 0.6 else []
    count = f"{chosen.name}={numbers.choice([0, 1, 2, 2, 3])}"
    report = ["/program", "report", numbers.choice("03")]
    pick = numbers.choice
    overrides: list[list[str]] = [[], ["-e", "TAG=typed"], ["-u", "33"], ["-w", "/bin"]]
    weighted = [
        (Command("up", some, pick([["-d"], ["--wait"], ["-d", "--wait", "--wait-timeout", "60"]])), 6),
        (Command("up", one, ["-d", "--no-deps", *pick([[], ["--force-recreate"]])]), 2),
        (Command("up", some, ["-d", pick(["--force-recreate", "--no-recreate", "--always-recreate-deps", "-V"])]), 4),
        (Command("up", [], ["-d", pick(["--remove-orphans", f"--scale={count}"])]), 2),
        (Command("up", [TESTS], pick([["--exit-code-from", TESTS], ["--abort-on-container-exit"]])), 2),
        (pick([Command("create", some), Command("up", some, ["--no-start"])]), 1),
        (Command("scale", [count]), 2),
        (Command("stop", some, pick([[], ["-t", "5"]])), 3),
        (Command("start", some, pick([[], ["--wait"]])), 3),
        (Command("restart", some, pick([[], [], ["--no-deps"], ["-t5"]])), 3),
        (Command("kill", some, pick([[], ["-s", "SIGUSR1"], ["-s", "SIGUSR1"]])), 3),
        (Command("rm", some, [pick(["-f", "-fs", "-fsv"])]), 2),
        (Command("down", [], pick([[], ["-v"], ["-v", "--remove-orphans"], ["--timeout=5"]])), 2),
        (Command("down", one), 1),
        (Command("run", one, ["--rm", "-T", *pick([[], ["--no-deps"]]), *pick(overrides)], report), 3),
        (Command("exec", one, ["-T", *pick([*overrides, ["--index", "2"]])], report), 3),
        (Command("cp", one), 2),
        (Command("ps", some, pick([["-q"], ["-aq"], ["--services"], ["--services", "--status", "exited"]])), 2),
        (Command("config", [], [pick(["--services", "--volumes", "--images", "--profiles"])]), 0.5),
        (Command(pick(["up", "stop", "restart", "logs", "rm"]), ["unknown"]), 0.5),
    ]
    return numbers.choices([command for command, _ in weighted], [weight for _, weight in weighted])[0]


def is_racy(command: Command, services: list[Service]) -> bool:
    """Whether docker compose's own result depends on timing: `--wait` fails if it sees that a job has ended."""
    if "--wait" not in command.flags:
        return False
    selected = projects.with_needs(command.names or [each.name for each in services if each.name != TESTS], services)
    awaited = {name for service in services if service.name in selected for name in service.needs}
    return any(each.exit_code is not None and each.name in selected - awaited for each in services)
