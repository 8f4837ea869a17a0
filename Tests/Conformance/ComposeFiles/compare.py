"""What a service has told of itself, beside what its file says: each difference is a line."""

from __future__ import annotations

import os
import re
import resource
from collections import defaultdict
from collections.abc import Callable

import image
from reading import Mount, Service

# Told what is compared, what the file wants, and what was found.
Same = Callable[[str, object, object], None]

# By their names in /proc/self/limits.
LIMITS = {
    "nofile": "Max open files", "memlock": "Max locked memory", "nproc": "Max processes", "core": "Max core file size",
    "stack": "Max stack size"}
# Those that a container has by itself, by their numbers.
CAPABILITIES = {
    "CHOWN": 0, "DAC_OVERRIDE": 1, "FOWNER": 3, "FSETID": 4, "KILL": 5, "SETGID": 6, "SETUID": 7, "SETPCAP": 8,
    "NET_BIND_SERVICE": 10, "NET_RAW": 13, "SYS_CHROOT": 18, "MKNOD": 27, "AUDIT_WRITE": 29, "SETFCAP": 31}
FURTHER = {
    "NET_ADMIN": 12, "SYS_ADMIN": 21, "IPC_LOCK": 14, "SYS_MODULE": 16, "SYS_RAWIO": 17, "SYS_PTRACE": 19,
    "SYS_NICE": 23, "SYS_TIME": 25, "SYS_RESOURCE": 24, "NET_BROADCAST": 11}


def unquoted(text: str) -> str:
    raw = re.sub(r"\\x([0-9a-f]{2})", lambda found: chr(int(found[1], 16)), text)
    return raw.encode("latin-1").decode("utf-8", "replace")


class Told:
    """The lines of one service's log, by their first words."""

    def __init__(self, log: str) -> None:
        self.lines: dict[str, list[list[str]]] = defaultdict(list)
        for line in log.splitlines():
            word, *rest = line.split("\t")
            self.lines[word].append([unquoted(text) for text in rest])

    def first(self, word: str) -> list[str]:
        return self.lines[word][0] if self.lines[word] else []

    @property
    def name(self) -> str:
        return (self.first("name") or [""])[0]

    @property
    def is_ready(self) -> bool:
        return bool(self.lines["ready"])

    def heard_of(self, peer: str) -> bool:
        return any(line[0] == peer for line in self.lines["reaches"] + self.lines["fails"])

    def reached(self, peer: str) -> str:
        return next((line[1] for line in self.lines["reaches"] if line[0] == peer), "")


def expected_words(service: Service) -> list[str]:
    entrypoint = service.entrypoint
    if entrypoint is None:
        return [image.PROGRAM, *(image.COMMAND if service.command is None else service.command)]
    return entrypoint + (service.command or [])


def program(service: Service) -> list[str]:
    """The file's own words, and how the program is to have been called."""
    found = expected_words(service)
    return [os.path.basename(found[0]), *found[1:]] if found else []


def differences(service: Service, told: Told, users: dict[str, int]) -> list[str]:
    if not told.is_ready:
        return ["it says nothing"]
    found: list[str] = []

    def same(what: str, wanted: object, got: object) -> None:
        if wanted != got:
            found.append(f"{what} should be {wanted!r:.300}, and is {got!r:.300}")

    args = told.first("args")
    same("the command", program(service), [os.path.basename(args[0]), *args[1:]])
    compare_variables(service, told, same)
    user, _, group = service.user.partition(":")
    number = users.get(user, 0) if not user.isdigit() else int(user)
    same("the user", str(number), told.first("user")[0])
    if group.isdigit():
        same("the group", group, told.first("user")[1])
    same("the folder", service.folder, told.first("folder")[0])
    same("the root", "ro" if service.is_read_only else "rw", (told.first("root") or [""])[0])
    if service.host_name:
        same("the host's name", service.host_name, told.first("host")[0])
    for mount in service.mounts:
        compare_mount(mount, told, same)
    for target, path in service.secrets.items():
        same(f"the secret {target}", f"mark {path}", mark(told, target))
    for name, wanted in service.limits.items():
        line = next((line for line in told.lines["limit"] if line[0] == LIMITS.get(name, name)), ["", "", ""])
        same(f"the limit {name}", tuple(had(name, text) for text in wanted), tuple(line[1:3]))
    held = int((told.first("capabilities") or ["0"])[0], 16)
    known = CAPABILITIES | FURTHER
    for name in service.added & known.keys():
        same(f"the capability {name}", 1, held >> known[name] & 1)
    for name in service.dropped & known.keys() - service.added:
        same(f"the capability {name}", 0, held >> known[name] & 1)
    return found + [f"{line[0]} can't be listened on: {line[1]}" for line in told.lines["deaf"]]


def had(name: str, wanted: str) -> str:
    """What of a limit this process could have, too: only root raises one, and not everywhere."""
    number = getattr(resource, f"RLIMIT_{name.upper()}")
    own = resource.getrlimit(number)
    most = resource.RLIM_INFINITY if wanted == "unlimited" else int(wanted)
    try:
        resource.setrlimit(number, (own[0], most))
        resource.setrlimit(number, own)
    except (OSError, ValueError):
        return str(own[1]) if own[1] != resource.RLIM_INFINITY else wanted
    return wanted


def compare_variables(service: Service, told: Told, same: Same) -> None:
    wanted = image.ENVIRONMENT | service.environment
    got = dict(line[0].split("=", 1) for line in told.lines["env"])
    # What every container has besides.
    for name in ("HOME", "HOSTNAME", "TERM"):
        if name not in wanted:
            got.pop(name, None)
    for name in sorted(wanted.keys() | got.keys()):
        same(f"the variable {name}", wanted.get(name), got.get(name))


def mark(told: Told, target: str) -> str:
    lines = [line for line in told.lines["mount"] if line[0] == target]
    return lines[-1][5].strip() if lines else "not there"


def compare_mount(mount: Mount, told: Told, same: Same) -> None:
    # By way of the image's links.
    target = re.sub("^/(bin|sbin|lib|lib64)/", r"/usr/\1/", mount.target)
    lines = [line for line in told.lines["mount"] if line[0] == target]
    if not lines:
        same(f"{mount.target} of the volumes", "there", "not there")
        return
    _, mode, kind, size, _, said = lines[-1]
    if not mount.path:
        same(f"the mode of {mount.target}", "ro" if mount.is_read_only else "rw", mode)
    elif mount.is_read_only:
        same(f"the mode of {mount.target}", "ro", mode)
    if mount.is_memory:
        same(f"{mount.target}", "tmpfs", kind)
    if mount.size:
        same(f"the size of {mount.target}", str(mount.size), size)
    if mount.path and os.path.exists(mount.path + "/.mark" if os.path.isdir(mount.path) else mount.path):
        wanted = f"mark {mount.path}"
        if said.strip().startswith("mark "):
            same(f"what lies at {mount.target}", wanted, said.strip())


# Who reaches whom

def names(service: Service, other: Service) -> set[str]:
    """By which a service calls another one; nothing where they share no network."""
    found: set[str] = set()
    for network in service.networks & other.networks:
        found |= other.aliases[network]
    return found | {alias for alias, name in service.links.items() if name == other.name and found}


def peers(service: Service, services: list[Service], ending: set[str]) -> dict[str, str]:
    """Each name that it may ask for, with the service that is to answer; nothing for one that it isn't to reach."""
    found: dict[str, str] = {}
    for other in services:
        if other is service or other.replicas == 0 or other.name in ending:
            continue
        known = names(service, other)
        if service.name in ending and other.name not in service.needs:
            continue
        found |= dict.fromkeys(known, other.name) if known else {other.name: ""}
    return found


def compare_peers(service: Service, wanted: dict[str, str], told: dict[str, Told]) -> list[str]:
    found: list[str] = []
    for name, other in sorted(wanted.items()):
        got = told[service.name].reached(name)
        right = told[other].name if other else ""
        if got != right:
            who = next((key for key, one in told.items() if one.name == got), got) or "nobody"
            found.append(f"{name} should lead to {other or 'nobody'}, and leads to {who}")
    return found


def compare_volumes(services: list[Service], told: dict[str, Told]) -> list[str]:
    """A volume with a name is one for all that name it, and no other's."""
    places: dict[str, str] = {}
    found: list[str] = []
    for service in services:
        for mount in service.mounts:
            line = next((line for line in told[service.name].lines["mount"] if line[0] == mount.target), None)
            if not mount.volume or line is None:
                continue
            if places.setdefault(mount.volume, line[4]) != line[4]:
                found.append(f"{service.name}: the volume {mount.volume} is another one than elsewhere")
    if len(set(places.values())) != len(places):
        found.append(f"volumes of different names are one: {places}")
    return found
