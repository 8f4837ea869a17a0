"""Generated compose projects, and the commands that are typed in them."""

import json
import random
from dataclasses import dataclass, field
from pathlib import Path

NAMES = ("db", "cache", "api", "web", "worker")


@dataclass
class Service:
    name: str
    image: int = 1
    tag: int = 1
    # The condition for each service that this one depends on.
    needs: dict[str, str] = field(default_factory=dict)
    has_check: bool = False
    has_volume: bool = False
    is_slow: bool = False
    has_anonymous: bool = False
    # The dependencies with `restart: true`.
    follows: list[str] = field(default_factory=list)
    # None for a service that doesn't end by itself.
    exit_code: int | None = None


@dataclass
class Command:
    verb: str
    names: list[str] = field(default_factory=list)
    flags: list[str] = field(default_factory=list)
    program: list[str] = field(default_factory=list)

    def words(self) -> list[str]:
        return [self.verb, *self.flags, *self.names, *self.program]

    def adds_replicas(self, service: str) -> bool:
        return any(word.removeprefix("--scale=") in (f"{service}=2", f"{service}=3") for word in self.words())

    def plain_words(self, is_mesh: bool) -> list[str]:
        """The flags that differ are the plain verbs' defaults, which docs/guides/compose.md lists."""
        defaults = {"rm": ["--force", "--stop"], "run": ["--rm", "--no-deps", "-T"]}.get(self.verb, [])
        if self.verb == "crash":
            return ["exec", "-T", *self.names, "kill", "-USR1", "1"]
        if self.verb in ("run", "exec"):
            options = ["-T"] if self.verb == "exec" else [] if is_mesh else defaults
            return [self.verb, *options, *self.names, "/program", "report", *self.flags]
        return [self.verb, *([] if is_mesh else defaults), *self.flags, *self.names]


def with_needs(names: list[str], services: list[Service]) -> set[str]:
    found = set(names)
    while more := {name for service in services if service.name in found for name in service.needs} - found:
        found |= more
    return found


def draw_project(numbers: random.Random) -> list[Service]:
    services: list[Service] = []
    for name in NAMES[:numbers.randint(2, 5)]:
        needs = {
            other.name: "service_healthy" if other.has_check and numbers.random() < 0.6 else "service_started"
            for other in services if numbers.random() < 0.5
        }
        services.append(Service(name, needs=needs, has_check=numbers.random() < 0.5,
                                has_volume=numbers.random() < 0.4, is_slow=numbers.random() < 0.5))
    return services


def edit(services: list[Service], numbers: random.Random) -> None:
    service, chance = numbers.choice(services), numbers.random()
    if chance < 0.15 and len([each for each in services if each.name in NAMES]) > 2:
        services.pop()
    elif chance < 0.5:
        service.image = 3 - service.image
    else:
        service.tag += 1


def draw_command(services: list[Service], numbers: random.Random) -> Command:
    one = [numbers.choice(services).name]
    some = one if numbers.random() < 0.5 else []
    code = [numbers.choice("03")]
    weighted = [
        (Command("up", some, ["-d"]), 3), (Command("up", some, ["--wait"]), 3),
        (Command("up", [], ["-d", "--remove-orphans"]), 1), (Command("stop", some), 3), (Command("start", some), 4),
        (Command("restart", some), 3), (Command("rm", one), 1), (Command("down"), 1), (Command("down", [], ["-v"]), 1),
        (Command("crash", one), 4), (Command("run", one, code), 3), (Command("exec", one, code), 1),
    ]
    return numbers.choices([command for command, _ in weighted], [weight for _, weight in weighted])[0]


def compose_file(services: list[Service], journal: Path, home: str, is_plain: bool) -> str:
    """Returns the file, in which the services with volumes run on the host `home`, unless that is empty."""
    document: dict[str, dict[str, object]] = {"services": {}, "volumes": {}, "x-mesh": {"shared": [str(journal)]}}
    for service in services:
        is_job = service.exit_code is not None
        entry: dict[str, object] = {
            "image": f"verbs:{service.image}", "pull_policy": "never",
            "command": ["/program", *(["job", str(service.exit_code)] if is_job else [])],
            "environment": {"NAME": service.name, "TAG": str(service.tag), "LINGER": "0.4" if service.is_slow else "0",
                            "WARMUP": "0.8" if service.has_check else "0.3" if is_job else "0",
                            "DETAILS": "" if is_plain else "1"},
            "volumes": [f"{journal}:/journal", *([f"{service.name}:/data"] if service.has_volume else []),
                        *(["/anonymous"] if service.has_anonymous else [])],
            "depends_on": {name: {"condition": condition, "restart": name in service.follows}
                           for name, condition in service.needs.items()},
        }
        if service.name not in NAMES:
            entry["profiles"] = [service.name]
        if service.has_check:
            entry["healthcheck"] = {"test": ["CMD", "test", "-e", "/healthy"], "interval": "500ms", "retries": 100}
        if service.has_volume:
            document["volumes"][service.name] = {}
        if home and (service.has_volume or service.has_anonymous):
            entry["x-mesh"] = {"hosts": [home]}
        document["services"][service.name] = entry
    return json.dumps(document, indent=1)
