"""Generated compose projects for the judge. Many cases share one project: case 7 is the services `c7` and `c7-…`."""

from __future__ import annotations

import json
import random
from dataclasses import dataclass, field
from typing import Any, Callable

MAIN, OVERRIDE, BASE, FIRST, SECOND, COMMON = (
    "compose.yaml", "docker-compose.override.yml", "base/base.yaml", "one/part.yaml", "two/part.yaml", "common.yaml")
SHELL = {"SET": "v", "EMPTY": "", "SPACED": "a b", "DOLLAR": "$SET"}
NAMES = ["SET", "EMPTY", "NO", "SPACED", "DOLLAR", "DOT"]
FILES = {
    ".env": "DOT=dot\nSET=loses\n", "one/.env": "PART=one\nDOT=loses\n", "secret": "s\n",
    **{f"{folder}{name}.env": f"A={folder}{name}\n{name.upper()}=${{A}}$B\n"
       for folder in ("", "base/", "one/", "two/") for name in "xy"}}


@dataclass
class Raw:
    """YAML as it stands, before a value where it is a tag."""
    text: str
    value: Any = ...


def flow(value: Any) -> str:
    if isinstance(value, Raw):
        return value.text + ("" if value.value is ... else " " + flow(value.value))
    if isinstance(value, dict):
        return "{" + ", ".join(f"{json.dumps(key)}: {flow(item)}" for key, item in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(flow, value)) + "]"
    return json.dumps(value, ensure_ascii=False)


@dataclass
class Case:
    name: str
    kind: str = ""
    services: dict[str, dict[str, Any]] = field(default_factory=dict)
    files: dict[str, str] = field(default_factory=dict)
    variables: str = ""

    def add(self, file: str, service: dict[str, Any], suffix: str = "") -> None:
        self.services.setdefault(file, {})[self.name + suffix] = service

    def alone(self, **keys: Any) -> None:
        self.add(MAIN, {"image": "a", "network_mode": "none", **keys})

    def __str__(self) -> str:
        lines = [f"{file}: {name}: {flow(service)}" for file, own in self.services.items() for name, service in own.items()]
        lines += [f"{file}: {text!r}" for file, text in {**self.files, ".env": self.variables}.items() if text]
        return "\n".join("    " + line for line in lines)


def project(cases: list[Case]) -> dict[str, str]:
    """The texts of its files, with one service a line."""
    files = dict(FILES)
    for file in (MAIN, OVERRIDE, BASE, FIRST, SECOND, COMMON):
        lines = [f"  {name}: {flow(own)}\n" for case in cases for name, own in case.services.get(file, {}).items()]
        files[file] = "services:\n" + "".join(lines) if lines else "services: {}\n"
    for file in (FIRST, SECOND):
        files[file] += f"include: [../{COMMON}]\n"
    networks = {f"{case.name}-{letter}": None for case in cases if case.kind not in SIMPLE for letter in "mn"}
    files[MAIN] += (
        f"include: [{FIRST}, {{path: {SECOND}}}]\nvolumes: {{data: , more: }}\nnetworks: {flow(networks)}\n"
        "secrets: {s: {file: ./secret}, t: {file: ./x.env}}\n")
    for case in cases:
        files.update(case.files)
        files[".env"] += case.variables
    return files


# Texts

def some(draw: random.Random, make: Callable[[], str], most: int, least: int = 0) -> str:
    return "".join(make() for _ in range(draw.randint(least, most)))


def template(draw: random.Random, letters: list[str], depth: int = 0) -> str:
    def part() -> str:
        name = draw.choice(NAMES)
        kind = draw.randrange(10)
        if kind < 4 or depth > 2:
            return draw.choice(letters)
        if kind < 7:
            return draw.choice([f"${name}", f"${{{name}}}", f"$${name}", f"$${{{name}}}", "$$", "$(a)", "$1", "$ ", "${SET:?}"])
        inner = template(draw, letters, depth + 1)
        if draw.random() < 0.2:
            inner = draw.choice(["{a:%s}", "{a:{b:%s}}", "[{k%s},{j}]"]) % inner
        return f"${{{name}{draw.choice([':-', '-', ':+', '+'])}{inner}}}"
    return some(draw, part, 4) + (draw.choice(["", "", "", "$", "}", "${NO:-{}}", "${SET:-{{.Name}}}"]) if depth == 0 else "")


def variable_line(draw: random.Random, name: str, known: list[str]) -> str:
    plain = ["a", "B", "7", " ", "  ", "#", " #", "\t#", "=", ":", "é", "/", "\\\\", "\\n", "$$", "*", "-", ",", "%"]
    plain += [f"${{{other}}}" for other in known]
    # A comment would cut a default in two.
    unbroken = [letter for letter in plain if "#" not in letter] + ["a#", "\t#"]
    escapes = ["\\t", "\\r", "\\a", "\\b", "\\f", "\\v", "\\c", "\\$SET", "\\0101", "\\01x", "\\x41", "\\.", "\n", "\\'", '\\"']
    quote = draw.choice(["", "", "'", '"'])
    if quote:
        letters = plain + escapes + ["'" if quote == '"' else '"']
        body = some(draw, lambda: draw.choice(letters), 3) + template(draw, plain[:12], 1) + draw.choice(letters)
        value = quote + body + quote + draw.choice(["", "", " ", " # note", "# note", f" {name}_MORE=1"])
    else:
        value = draw.choice(["a", "#", "7", "é", "\\"]) + template(draw, unbroken + ["'", '"'], 1) + draw.choice(["", " ", " # n", " a #b"])
        value = draw.choice([value] * 9 + [""])
    # `A= # note` is a listed difference.
    joint = draw.choice(["=", "=", "=", " =", ":"] + ([] if value.startswith("#") else ["= ", " = ", ": "]))
    return draw.choice(["", "", "", "export ", "  ", "\n", "# note\n"]) + name + joint + value + draw.choice(["\n", "\n", "\r\n"])


def interpolation(case: Case, draw: random.Random) -> None:
    text = template(draw, ["a", "B_", "1", " ", ":", "-", "?", "+", '"', "'", "\\", "é", "^", "#", "="])
    case.alone(environment=draw.choice([{"A": text}, [f"A={text}"]]))


def env_file(case: Case, draw: random.Random) -> None:
    paths = [f"env/{case.name}.{number}" for number in range(draw.randint(1, 2))]
    for path in paths:
        case.files[path] = some(
            draw, lambda: draw.choice([variable_line(draw, draw.choice("ABC"), list("ABC"))] * 9 + ["SET\n", "NO\n"]), 3, 1)
    entries: list[Any] = [{"path": path, "format": "raw"} if draw.random() < 0.15 else path for path in paths]
    for entry in entries:
        if isinstance(entry, dict):
            case.files[entry["path"]] = some(
                draw, lambda: f"{draw.choice('ABC')}=" + some(draw, lambda: draw.choice("a \"'$#\\:="), 5) + "\n", 2, 1)
    case.alone(env_file=entries, environment=draw.choice([[], [], ["A=own"], ["B"], {"C": ""}]))


def dot_env(case: Case, draw: random.Random) -> None:
    first, second = f"{case.name}_A", f"{case.name}_B"
    case.variables = variable_line(draw, first, []) + variable_line(draw, second, [first])
    case.alone(environment=[f"A=${{{first}}}", second])


def command(case: Case, draw: random.Random) -> None:
    letters = ["a", "-b", "=", "é", "\\ ", "\\n", "\\t", "\\.", "\\\\", '\\"', "$$X", "${SPACED}", "*", "#", "{}"]

    def part() -> str:
        inner = some(draw, lambda: draw.choice(letters + [" ", "&&", ";", "$$(c d)", "\n"]), 3)
        return draw.choice(
            [draw.choice(letters)] * 4 + [" ", " ", "  ", "\n", "\t", f'"{inner}"', f"'{inner}'", "$$(a b)", "`c d`"])
    case.alone(**{draw.choice(["command", "entrypoint"]): "run " + some(draw, part, 8)})


# Services

def pairs(draw: random.Random, values: dict[str, Any], joint: str = "=") -> Any:
    """As a mapping or as a list."""
    if draw.random() < 0.5:
        return values
    return [key if value is None else f"{key}{joint}{flow(value) if isinstance(value, Raw) else value}"
            for key, value in values.items()]


def keys(case: Case, draw: random.Random) -> dict[str, Callable[[], Any]]:
    def few(choices: list[Any]) -> list[Any]:
        return draw.sample(choices, draw.randint(1, min(3, len(choices))))

    def one(*choices: Any) -> Callable[[], Any]:
        return lambda: draw.choice(choices)

    def volume(target: str) -> Any:
        return draw.choice([
            target, f"data:{target}", f"more:{target}:ro", f"./d:{target}", f"../e/f:{target}:ro,z", f"/srv/g:{target}:rw",
            {"type": "bind", "source": "./h", "target": target}, {"type": "volume", "target": target},
            {"type": "volume", "source": "data", "target": target, "read_only": True},
            {"type": "tmpfs", "target": target, "tmpfs": {"size": draw.choice(["1m", 4096, "2gb"])}}])

    def port(target: int) -> Any:
        host = 20000 + target
        return draw.choice([
            f"{host}:{target}", f"{host}:{target}/tcp", f"{host}:{target}/udp", f"127.0.0.1:{host + 200}:{target}",
            f"[::1]:{host + 300}:{target}", f"{host + 400}-{host + 401}:{target}-{target + 1}", target, f"{target}/udp",
            {"target": target, "published": host}, {"target": target, "published": f"{host + 500}-{host + 509}"},
            {"target": target, "published": str(host), "protocol": "udp"}, {"target": target}])

    def health() -> dict[str, Any]:
        test = draw.choice(["a || b", ["CMD", "a", "b c"], ["CMD-SHELL", "a $$X"], ["NONE"]])
        return {"test": test, **dict(few([
            ("interval", draw.choice(["5s", "1m30s", "1.5s"])), ("timeout", "500ms"), ("retries", draw.choice([2, "4"])),
            ("start_period", "1h")]))}

    def limit() -> Any:
        return draw.choice([1024, {"soft": 100, "hard": 200}])

    others = [f"{case.name}-a", f"{case.name}-b"]
    conditions = [{"condition": f"service_{word}"} for word in ("started", "healthy", "completed_successfully")]
    networks = [f"{case.name}-m", f"{case.name}-n"]
    return {
        "image": one("a:1", "b", "example.org/c/d:${SET}", "${PART:-e}"),
        "command": one("a 'b c'", ["d", "e f"], None, []),
        "entrypoint": one("/a b", ["c"], None, [], ""),
        "environment": lambda: pairs(draw, {
            name: draw.choice(["1", "a=b", "", None, "${PART-}", Raw("true"), Raw("12")]) for name in few(["A", "B", "DOT", "X"])}),
        "env_file": one("x.env", ["y.env"], ["y.env", "x.env"], [{"path": "./x.env"}, {"path": "no.env", "required": False}]),
        "volumes": lambda: [volume(target) for target in few(["/a", "/b", "/c/d"])],
        "tmpfs": one("/run", ["/tmp", "/run"]),
        "secrets": lambda: few(["s", {"source": "t", "target": "/run/secrets/s2"}, {"source": "s", "target": "/etc/s"}]),
        "ports": lambda: [port(target) for target in few([10, 30, 50])],
        "depends_on": lambda: draw.choice([few(others), {other: draw.choice(conditions) for other in few(others)}]),
        "networks": lambda: draw.choice([few(networks), {name: draw.choice([None, {}]) for name in few(networks)}]),
        "extra_hosts": lambda: pairs(draw, dict(few([("h", "10.0.0.1"), ("i.example", "10.0.0.2"), ("j", "fd00::1")])), draw.choice("=:")),
        "healthcheck": health,
        "cap_add": lambda: few(["NET_ADMIN", "SYS_TIME", "SYS_NICE"]),
        "ulimits": lambda: {name: limit() for name in few(["nofile", "nproc"])},
        "restart": one("no", "always", "on-failure", "unless-stopped"),
        "user": one("1000", "1000:33", "www-data"),
        "working_dir": one("/a", "/b c"),
        "hostname": one("h1", "h2"),
        "read_only": one(True, False, "true"),
        "mem_limit": one("64m", "1g", "1.5GB", 134217728, "65536k"),
        "cpus": one(0.5, "1.25", 2),
        "stop_signal": one("SIGINT", "SIGQUIT"),
        "stop_grace_period": one("3s", "1m30s"),
        "scale": one(1, 2, "3"),
    }


def layers(case: Case, draw: random.Random, count: int, tags: bool = True) -> list[dict[str, Any]]:
    """Definitions of one service that have many keys in common. The first is whole."""
    makers = keys(case, draw)
    chosen = draw.sample(sorted(makers), 6)
    found = [{key: makers[key]() for key in chosen if draw.random() < 0.7} for _ in range(count)]
    for layer in found[1:] if tags else []:
        for key in sorted(set(layer) - {"image", "networks"}):
            if draw.random() < 0.15:
                layer[key] = draw.choice([Raw("!reset", None)] + ([Raw("!override", layer[key])] if layer[key] else []))
    found[0] = {"image": "a", "networks": [f"{case.name}-m"], **found[0]}
    for suffix, letter in (("-a", "m"), ("-b", "n")) if {"depends_on", "networks"} & set(chosen) else ():
        case.add(MAIN, {"image": "a", "networks": [f"{case.name}-{letter}"]}, suffix)
    return found


def service(case: Case, draw: random.Random) -> None:
    case.add(MAIN, layers(case, draw, 1)[0])


def override(case: Case, draw: random.Random) -> None:
    for file, layer in zip((MAIN, OVERRIDE), layers(case, draw, 2)):
        case.add(file, layer)


def extends(case: Case, draw: random.Random) -> None:
    base, own, last = layers(case, draw, 3)
    file = draw.choice([MAIN, BASE, FIRST])
    case.add(file, base, "-base")
    order = {"service": f"{case.name}-base", **({"file": BASE} if file == BASE else {})}
    case.add(MAIN, {"extends": order, **own})
    if draw.random() < 0.3:
        case.add(OVERRIDE, last)


def include(case: Case, draw: random.Random) -> None:
    files = draw.choice([[COMMON], [FIRST], [FIRST, MAIN], [SECOND, FIRST], [SECOND, OVERRIDE], [SECOND, FIRST, MAIN]])
    found = layers(case, draw, len(files), tags=files[-1] in (MAIN, OVERRIDE) and len(files) == 2)
    # docs/guides/compose.md lists this difference: docker compose can lose an override of two included files.
    for key in ("environment", "volumes"):
        if sum(key in layer for layer in found) == 3:
            del found[-1][key]
    for file, layer in zip(files, found):
        case.add(file, layer)


KINDS = [interpolation, env_file, dot_env, command, service, override, extends, include]
SIMPLE = {kind.__name__ for kind in KINDS[:4]}


def generated(seed: int, number: int) -> Case:
    kind = KINDS[number % len(KINDS)]
    case = Case(f"c{number}", kind.__name__)
    kind(case, random.Random(f"{seed} {number}"))
    return case
