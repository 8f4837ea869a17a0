"""What a compose file says, read without a line of mesh's own: PyYAML, the specification, and docker's habits."""

from __future__ import annotations

import os
import re
import shlex
from dataclasses import dataclass, field
from typing import Any

import yaml

VARIABLE = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")


class Loader(yaml.SafeLoader):
    """Texts as they are written, so that 1.10 and yes stay what they are; only nothing and << mean something."""


Loader.yaml_implicit_resolvers = {
    first: [(tag, pattern) for tag, pattern in rows if tag.endswith((":null", ":merge"))]
    for first, rows in yaml.SafeLoader.yaml_implicit_resolvers.items()}


class Unreadable(Exception):
    """The file itself is at fault, or holds what this reader doesn't know."""


# Variables

def closing(text: str, start: int) -> int:
    """Where the brace ends that begins behind the $ at `start`."""
    depth = 0
    for index in range(start + 1, len(text)):
        if text[index] == "{":
            depth += 1
        elif text[index] == "}":
            depth -= 1
            if depth == 0:
                return index
    raise Unreadable(f"a brace is never closed: {text[:60]}")


def expanded(text: str, variables: dict[str, str]) -> str:
    out, index = "", 0
    while (dollar := text.find("$", index)) >= 0:
        out += text[index:dollar]
        if text.startswith("$$", dollar):
            out, index = out + "$", dollar + 2
        elif text.startswith("${", dollar):
            end = closing(text, dollar)
            out, index = out + braced(text[dollar + 2:end], variables), end + 1
        elif found := VARIABLE.match(text, dollar + 1):
            out, index = out + variables.get(found[0], ""), found.end()
        else:
            out, index = out + "$", dollar + 1
    return out + text[index:]


def braced(text: str, variables: dict[str, str]) -> str:
    found = VARIABLE.match(text)
    if not found:
        raise Unreadable(f"${{{text}}} names no variable")
    value, rest = variables.get(found[0]), text[found.end():]
    if rest.startswith(":"):
        value, rest = value or None, rest[1:]
    if not rest:
        return value or ""
    if rest[0] == "+":
        return "" if value is None else expanded(rest[1:], variables)
    if rest[0] == "?" and value is None:
        raise Unreadable(f"{found[0]} has to be set")
    return expanded(rest[1:], variables) if value is None else value


def replaced(value: Any, variables: dict[str, str]) -> Any:
    if isinstance(value, str):
        return expanded(value, variables)
    if isinstance(value, list):
        return [replaced(item, variables) for item in value]
    if isinstance(value, dict):
        return {key: replaced(item, variables) for key, item in value.items()}
    return value


def wanted_variables(text: str) -> dict[str, str]:
    """Variables that nothing stands in for, with values that fit their places."""
    found: dict[str, str] = {}
    for match in re.finditer(r"(?<!\$)\$(?:\{([A-Za-z_]\w*)(:?[-+][^}]|:?\?)?|([A-Za-z_]\w*))", text):
        name, default = match[1] or match[3], match[2] or ""
        if default[-2:-1] in ("-", "+") or name in found:
            continue
        itself = r"[\"']?\$\{?" + name + r"\}?"
        if re.search(r"(?m)^\s*(type|o|device):\s*" + itself, text):
            continue
        is_source = re.search(r"-\s+" + itself + ":/", text) is not None
        is_target = re.search(r"(?m)-\s+[\"']?[A-Za-z./][\w./-]*:" + itself + r"[\"']?\s*$", text) is not None
        found[name] = f"./{name.lower()}" if is_source else f"/{name.lower()}" if is_target else str(
            21000 + len(found))
    return found


# Services

@dataclass
class Mount:
    target: str
    is_read_only: bool = False
    """A path of the host's; else the name of a volume, or nothing for one without a name."""
    path: str = ""
    volume: str = ""
    size: int = 0
    is_memory: bool = False


@dataclass
class Port:
    target: int
    published: int
    protocol: str
    address: str


@dataclass
class Service:
    name: str
    """Nothing for the image's own."""
    entrypoint: list[str] | None
    command: list[str] | None
    environment: dict[str, str]
    user: str
    folder: str
    host_name: str
    mounts: list[Mount]
    ports: list[Port]
    networks: set[str]
    """By which neighbours call it, beside its own name, in each network."""
    aliases: dict[str, set[str]]
    links: dict[str, str]
    hosts: dict[str, str]
    needs: dict[str, str]
    limits: dict[str, tuple[str, str]]
    added: set[str]
    dropped: set[str]
    replicas: int
    is_read_only: bool
    stop_signal: str
    """The words that are to be run; nothing for the image's own, [] for none."""
    check: list[str] | None
    secrets: dict[str, str] = field(default_factory=dict)


def pairs(value: Any, separators: str = "=") -> dict[str, str | None]:
    if value is None:
        return {}
    if isinstance(value, dict):
        return value
    found: dict[str, str | None] = {}
    for item in value:
        cut = min((item.find(letter) for letter in separators if letter in item), default=-1)
        found[item if cut < 0 else item[:cut]] = None if cut < 0 else item[cut + 1:]
    return found


def listed(value: Any) -> list[Any]:
    return [] if value is None else value if isinstance(value, list) else [value]


def words(value: Any) -> list[str] | None:
    return shlex.split(value) if isinstance(value, str) else value


def size(text: str) -> int:
    found = re.fullmatch(r"([\d.]+)\s*([kmgt]?)(?:i?b)?", text.lower())
    if not found:
        raise Unreadable(f"{text} is no size")
    return int(float(found[1]) * 1024 ** " kmgt".index(found[2] or " "))


def whole(path: str, folder: str) -> str:
    return os.path.normpath(os.path.join(folder, os.path.expanduser(path)))


def mounts(service: dict[str, Any], root: dict[str, Any], folder: str) -> list[Mount]:
    found: dict[str, Mount] = {}
    for item in listed(service.get("volumes")):
        if isinstance(item, str):
            parts = item.split(":")
            source, target = (parts[0], parts[1]) if len(parts) > 1 else ("", parts[0])
            is_path = source.startswith(("/", ".", "~"))
            options = parts[2].split(",") if len(parts) > 2 else []
            mount = Mount(os.path.normpath(target), "ro" in options)
        else:
            source, is_path = item.get("source", ""), item.get("type") == "bind"
            mount = Mount(os.path.normpath(item["target"]), item.get("read_only") == "true")
            mount.is_memory = item.get("type") == "tmpfs"
        if is_path:
            mount.path = whole(source, folder)
        elif source:
            if source not in (root.get("volumes") or {}):
                raise Unreadable(f"the volume {source} isn't below volumes:")
            mount.volume = source
        found[mount.target] = mount
    for item in listed(service.get("tmpfs")):
        target = item.split(":")[0]
        found[target] = Mount(target, is_memory=True)
    if "shm_size" in service:
        found["/dev/shm"] = Mount("/dev/shm", is_memory=True, size=size(service["shm_size"]))
    return list(found.values())


def ports(service: dict[str, Any]) -> list[Port]:
    found: list[Port] = []
    for item in listed(service.get("ports")):
        if isinstance(item, dict):
            target, published = item["target"], item.get("published", "")
            address, protocol = item.get("host_ip", ""), item.get("protocol", "tcp")
        else:
            rest, _, protocol = item.partition("/")
            *host, target = rest.rsplit(":", 2) if "]" not in rest else rest.rsplit(":", 2)
            published, address = (host[-1] if host else ""), (host[0] if len(host) > 1 else "")
        targets, outer = ends(target), ends(published) if published else None
        for index in range(targets[1] - targets[0] + 1):
            # One of a range for a single port is the engine's choice.
            is_fixed = outer and outer[1] - outer[0] == targets[1] - targets[0]
            found.append(
                Port(targets[0] + index, outer[0] + index if outer and is_fixed else 0, protocol or "tcp",
                     address.strip("[]")))
    return found


def ends(text: str) -> tuple[int, int]:
    first, _, last = text.partition("-")
    return int(first), int(last or first)


def environment(service: dict[str, Any], folder: str, variables: dict[str, str]) -> dict[str, str]:
    found: dict[str, str] = {}
    for item in listed(service.get("env_file")):
        path = item["path"] if isinstance(item, dict) else item
        with open(whole(path, folder)) as file:
            for line in file:
                if "=" in line and not line.startswith("#"):
                    name, value = line.rstrip("\n").split("=", 1)
                    found[name] = value
    for name, value in pairs(service.get("environment")).items():
        text = variables.get(name) if value is None else value
        if text is not None:
            found[name] = text
    return found


def check(service: dict[str, Any]) -> list[str] | None:
    health = service.get("healthcheck") or {}
    if health.get("disable") == "true":
        return []
    test = health.get("test")
    if test is None:
        return None
    if isinstance(test, str):
        return ["/bin/sh", "-c", test]
    if test[0] == "NONE":
        return []
    return test[1:] if test[0] == "CMD" else ["/bin/sh", "-c", *test[1:]]


def networks(name: str, service: dict[str, Any]) -> tuple[set[str], dict[str, set[str]]]:
    given = service.get("networks")
    named = given if isinstance(given, dict) else {item: None for item in listed(given)}
    found = {"none"} if service.get("network_mode") == "none" else set(named) or {"default"}
    more = {service["container_name"]} if "container_name" in service else set()
    return found, {
        network: {name, *more, *((named.get(network) or {}).get("aliases") or [])} for network in found}


def limits(service: dict[str, Any]) -> dict[str, tuple[str, str]]:
    found: dict[str, tuple[str, str]] = {}
    for name, value in (service.get("ulimits") or {}).items():
        soft, hard = (value["soft"], value["hard"]) if isinstance(value, dict) else (value, value)
        found[name] = tuple("unlimited" if text == "-1" else text for text in (soft, hard))  # type: ignore
    return found


def needs(service: dict[str, Any]) -> dict[str, str]:
    given = service.get("depends_on")
    if isinstance(given, dict):
        return {name: value.get("condition", "service_started") for name, value in given.items()}
    return dict.fromkeys(listed(given), "service_started")


def secrets(service: dict[str, Any], root: dict[str, Any], folder: str) -> dict[str, str]:
    found: dict[str, str] = {}
    for item in listed(service.get("secrets")):
        name = item if isinstance(item, str) else item["source"]
        target = name if isinstance(item, str) else item.get("target", name)
        found[os.path.join("/run/secrets", target)] = whole(root["secrets"][name]["file"], folder)
    return found


def read_service(
    name: str, service: dict[str, Any], root: dict[str, Any], folder: str, variables: dict[str, str]
) -> Service:
    if "extends" in service:
        raise Unreadable("extends isn't read here")
    nets, aliases = networks(name, service)
    links = dict(
        (item.split(":")[1], item.split(":")[0]) for item in listed(service.get("links")) if ":" in item)
    deploy = service.get("deploy") or {}
    return Service(
        name=name, entrypoint=words(service.get("entrypoint")), command=words(service.get("command")),
        environment=environment(service, folder, variables), user=service.get("user", ""),
        folder=service.get("working_dir", "/"), host_name=service.get("hostname", ""),
        mounts=mounts(service, root, folder), ports=ports(service), networks=nets, aliases=aliases,
        links=links,
        hosts={key: value or "" for key, value in pairs(service.get("extra_hosts"), "=:").items()},
        needs=needs(service), limits=limits(service),
        added={item.removeprefix("CAP_") for item in listed(service.get("cap_add"))},
        dropped={item.removeprefix("CAP_") for item in listed(service.get("cap_drop"))},
        replicas=int(service.get("scale", deploy.get("replicas", "1"))),
        is_read_only=service.get("read_only") == "true",
        stop_signal=service.get("stop_signal", "SIGTERM").removeprefix("SIG"), check=check(service),
        secrets=secrets(service, root, folder))


def project_name(path: str, variables: dict[str, str]) -> str:
    with open(path) as file:
        name = yaml.load(file, Loader).get("name")
    return expanded(name, variables) if name else os.path.basename(os.path.dirname(path))


def read(path: str, variables: dict[str, str]) -> list[Service]:
    """All services of a file that run without a profile."""
    with open(path) as file:
        root = yaml.load(file, Loader)
    # A name is its key in any case.
    root = replaced(root, variables)
    folder = os.path.dirname(path)
    return [
        read_service(name, service, root, folder, variables)
        for name, service in root["services"].items() if not service.get("profiles")]
