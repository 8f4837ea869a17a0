"""One form for a service as `docker compose config` prints it and as `mesh plan --json` does, so that they can be compared."""

from __future__ import annotations

import re
from typing import Any

import yaml

# The keys of a compose file that each compared value comes from.
KEYS = {
    "image": ["image"], "command": ["command"], "entrypoint": ["entrypoint"], "environment": ["environment", "env_file"],
    "folder": ["working_dir"], "user": ["user"], "hostname": ["hostname"], "read-only": ["read_only"],
    "volumes": ["volumes", "tmpfs", "shm_size", "devices", "secrets", "configs"], "ports": ["ports"], "calls": [],
    "needs": ["depends_on"], "addresses": ["extra_hosts"], "health": ["healthcheck"], "restart": ["restart"],
    "capabilities": ["cap_add", "cap_drop"], "limits": [], "instances": [], "stop-signal": [], "stop-timeout": [],
    "ulimits": []}
SPANS = {"h": 3600_000, "m": 60_000, "s": 1000, "ms": 1, "d": 86400_000}
LIMITS = ["cpu", "fsize", "data", "stack", "core", "rss", "nproc", "nofile", "memlock", "as", "locks", "sigpending", "msgqueue",
          "nice", "rtprio", "rttime"]


def label(name: str) -> str:
    text = re.sub("[^a-z0-9]", "-", name.lower()).strip("-")[:63]
    return "state-service" if text == "state" else text


def milliseconds(text: str) -> int:
    return round(sum(float(count) * SPANS[unit] for count, unit in re.findall(r"([0-9.]+)(ms|[dhms])", text)))


def image(name: str) -> str:
    name = re.sub(r"^((index|registry-1)\.)?docker\.io/", "", name).removeprefix("library/")
    return name if ":" in name.rsplit("/", 1)[-1] else name + ":latest"


def plain(value: Any) -> Any:
    """docker compose prints each $ twice."""
    if isinstance(value, dict):
        return {plain(key): plain(item) for key, item in value.items()}
    if isinstance(value, list):
        return [plain(item) for item in value]
    return value.replace("$$", "$") if isinstance(value, str) else value


def docker_volumes(project: dict[str, Any], owner: str, own: dict[str, Any]) -> dict[str, str]:
    found = {}
    for other in own.get("volumes_from", []):
        name, _, mode = other.partition(":")
        taken = docker_volumes(project, name, {key: project["services"][name].get(key, []) for key in ("volumes", "volumes_from")})
        found.update({target: kind.removesuffix(" ro") + " ro" if mode == "ro" else kind for target, kind in taken.items()})
    for item in own.get("volumes", []):
        nameless = "volume " + label(owner) + re.sub("[^A-Za-z0-9]", "_", item["target"])
        kind = {"bind": item.get("source"), "tmpfs": "memory"}.get(item["type"], nameless)
        if item["type"] == "volume" and item.get("source"):
            declared = project["volumes"][item["source"]]
            options = declared.get("driver_opts", {})
            kind = options["device"] if "bind" in options.get("o", "") else "memory" if options.get("type") == "tmpfs" else (
                "volume " + declared["name"].removeprefix(project["name"] + "_"))
        found[item["target"]] = kind + (" ro" if item.get("read_only") else "")
    found.update({item.split(":")[0]: "memory" for item in own.get("tmpfs", [])})
    found.update({"/dev/shm": "memory"} if "shm_size" in own else {})
    found.update({item["target"]: item["source"] for item in own.get("devices", [])})
    for section, folder in (("secrets", "/run/secrets/"), ("configs", "/")):
        for item in own.get(section, []):
            target = item.get("target", item["source"])
            file = None if {"uid", "gid", "mode"} & set(item) else project[section][item["source"]].get("file")
            found[target if target.startswith("/") else folder + target] = (file or "written") + " ro"
    return {"/" + "/".join(filter(None, target.split("/"))): re.sub(r"(?<=.)/+( ro|$)", r"\1", kind) for target, kind in found.items()}


def docker_health(check: dict[str, Any]) -> dict[str, Any] | None:
    test = check.get("test") or ["NONE"]
    if check.get("disable") or test[0] == "NONE":
        return None
    spans = {key: milliseconds(check.get(key.replace("-", "_"), "")) or usual
             for key, usual in (("interval", 30_000), ("timeout", 30_000), ("start-period", 0))}
    return {"test": (["/bin/sh", "-c"] if test[0] == "CMD-SHELL" else []) + test[1:], "retries": check.get("retries") or 3, **spans}


def of_docker(project: dict[str, Any], name: str, members: dict[str, set[str]]) -> dict[str, Any]:
    """`members` has the services of each network."""
    own = project["services"][name]
    deploy = own.get("deploy", {})
    limits = deploy.get("resources", {}).get("limits", {})
    restart = deploy["restart_policy"].get("condition", "any") if "restart_policy" in deploy else own.get("restart") or "no"
    idle = {other for other in own.get("depends_on", {})
            if other not in project["services"] or project["services"][other].get("deploy", {}).get("replicas") == 0}
    amounts = {"memory": int(limits.get("memory", own.get("mem_limit", 0))),
               "processors": round(1000 * float(limits.get("cpus", own.get("cpus", 0)))),
               "processes": max(0, limits.get("pids", own.get("pids_limit", 0)))}
    return {
        "image": image(own["image"]) if "image" in own else None,
        "command": own.get("command") or [],
        "entrypoint": [] if own.get("entrypoint") is None else own["entrypoint"] or [""],
        "environment": {key: value for key, value in own.get("environment", {}).items() if value is not None},
        "folder": own.get("working_dir", ""), "user": own.get("user", "").strip(":"), "hostname": own.get("hostname", ""),
        "read-only": own.get("read_only", False), "volumes": docker_volumes(project, name, own),
        "ports": {(port.get("host_ip", "").replace("0.0.0.0", "") if port.get("host_ip") != "::" else "",
                   port.get("published", ""), port["target"], port["protocol"]) for port in own.get("ports", [])},
        "calls": {label(other) for network in own.get("networks", {}) for other in members[network]} - {label(name)},
        "needs": {label(other): need["condition"].split("_")[1] for other, need in own.get("depends_on", {}).items()
                  if other not in idle},
        "addresses": {entry.lower() for entry in own.get("extra_hosts", [])},
        "health": docker_health(own.get("healthcheck", {})),
        "restart": {"no": "never", "none": "never", "unless-stopped": "always", "any": "always"}.get(restart, restart),
        "capabilities": {sign + word.upper().removeprefix("CAP_") for sign, key in (("", "cap_add"), ("-", "cap_drop"))
                         for word in own.get(key, [])},
        "limits": {key: amount for key, amount in amounts.items() if amount},
        "instances": "each" if deploy.get("mode") == "global" else str(deploy.get("replicas", own.get("scale", 1))),
        "stop-signal": own.get("stop_signal", ""),
        "stop-timeout": milliseconds(own["stop_grace_period"]) if "stop_grace_period" in own else None,
        "ulimits": {key: [limit, limit] if isinstance(limit, int) else [limit.get("soft", 0), limit.get("hard", 0)]
                    for key, limit in own.get("ulimits", {}).items()}}


def mesh_volume(text: str) -> tuple[str, str]:
    source, target, *options = text.split(":")
    if source != "memory" and not source.startswith("/"):
        source = "written" if re.match(r"(secrets|configs)\.", source) else "volume " + source
    return target, source + (" ro" if "ro" in options else "")


def of_mesh(workload: dict[str, Any]) -> dict[str, Any]:
    own = yaml.load(workload["configuration"], Loader=getattr(yaml, "CBaseLoader", yaml.BaseLoader))

    def text(key: str) -> str:
        return "" if own[key] in ("none", "auto") else own[key]

    check = own["health"]
    return {
        "image": image(own["image"]), "command": own["command"], "entrypoint": own["entrypoint"],
        "environment": dict(variable.split("=", 1) for variable in own["environment"]),
        "folder": text("folder"), "user": text("user"), "hostname": text("hostname"), "read-only": own["read-only"] == "true",
        "volumes": dict(map(mesh_volume, own["volumes"])),
        "ports": {(port.get("address", ""), port["port"], int(port.get("to", port["port"])), port.get("protocol", "tcp"))
                  for port in own["publish"]},
        "calls": {name.split("/")[1] for name in workload["calls"]},
        "needs": dict(need.split("/")[1].split(":") for need in own["needs"] if "-pre-start-" not in need),
        "addresses": {name for name in own["names"] if "/" not in name},
        "health": None if check == "none" else {
            "test": check["test"][1:], "retries": int(check["retries"]),
            **{key: milliseconds(check[key]) for key in ("interval", "timeout", "start-period")}},
        "restart": own["restart"], "capabilities": set(own["capabilities"]),
        "limits": {key: int(amount.rstrip("m")) for key, amount in (limit.split("=") for limit in own["limits"])},
        "instances": own["instances"].split("-")[0], "stop-signal": text("stop-signal"),
        "stop-timeout": workload["stopTimeoutMilliseconds"],
        "ulimits": {LIMITS[limit["resource"]]: [-1 if limit[end] is None else limit[end] for end in ("soft", "hard")]
                    for limit in workload["ulimits"]}}


def same_ports(docker: set[tuple], mesh: set[tuple]) -> bool:
    """A port of the host's that the file leaves open may be any one, or any one of its range."""
    def fits(wanted: tuple, port: tuple) -> bool:
        ends = [int(end) for end in (wanted[1] or "1-65535").split("-")]
        return (wanted[0], *wanted[2:]) == (port[0], *port[2:]) and ends[0] <= int(port[1]) <= ends[-1]
    return len(docker) == len(mesh) and all(any(fits(wanted, port) for port in mesh) for wanted in docker)


def is_typed_number(docker: str | None, mesh: str | None) -> bool:
    """The listed difference: numbers and dates without quotes stay as they are typed."""
    if docker is None or mesh is None or not re.fullmatch(r"[-+]?[0-9.][0-9a-fA-FxoTZ_.:+ -]*", mesh):
        return False
    try:
        octal = re.fullmatch("0[0-7]+", mesh)
        return float(docker) == (int(mesh, 8) if octal else int(mesh, 0) if re.match("0[xob]", mesh) else float(mesh))
    except ValueError:
        return docker.startswith(mesh[:10]) and docker.endswith("UTC")


def differences(docker: dict[str, Any], mesh: dict[str, Any]) -> dict[str, tuple[Any, Any]]:
    found = {}
    for key in KEYS:
        wanted, planned = docker[key], mesh[key]
        if wanted == planned or key == "image" and wanted is None or key == "ports" and same_ports(wanted, planned):
            continue
        if key == "user" and {wanted, planned} <= {"0", "root"}:
            continue
        if key in ("environment", "volumes"):
            names = [name for name in {*wanted, *planned} if wanted.get(name) != planned.get(name)
                     and not (key == "environment" and is_typed_number(wanted.get(name), planned.get(name)))]
            if not names:
                continue
            wanted, planned = ({name: side.get(name) for name in names} for side in (wanted, planned))
        found[key] = (wanted, planned)
    return found
