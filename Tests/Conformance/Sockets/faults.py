"""The faults that strike a stream: a killed process of mesh, or an upgrade."""

import contextlib
import json
import os
import signal
from pathlib import Path
from typing import Any

from lab import Lab, TrialError


def prepare(lab: Lab, fault: str) -> None:
    """Gives a host that will be upgraded its own directory of executables."""
    action, target, *_ = fault.split("-")
    if action == "upgrade":
        installed = lab.executables(target)
        installed.mkdir()
        for file in (lab.stage / "bin").iterdir():
            os.link(file, installed / file.name)


def strike(lab: Lab, fault: str) -> None:
    action, target, *rest = fault.split("-")
    before = instance(lab, target)
    if action == "kill":
        os.kill(stack_of(before) if rest else before["sidecar_pid"], signal.SIGKILL)
        return
    installed = lab.executables(target)
    os.link(lab.stage / "next-sidecar", installed / "next")
    os.replace(installed / "next", installed / "mesh-sidecar")
    lab.mesh(lab.host_of(target), "upgrade", "--local", "--ready-within", "60")
    if instance(lab, target)["sidecar_pid"] == before["sidecar_pid"]:
        raise TrialError(f"mesh upgrade didn't replace the sidecar of the {target}")


def instance(lab: Lab, target: str) -> dict[str, Any]:
    host = "a" if target == "gateway" else lab.host_of(target)
    for entry in json.loads(lab.mesh(host, "status", "--json"))["instances"]:
        if entry["workload"].endswith(f"/{target}"):
            return entry
    raise TrialError(f"mesh status doesn't list the {target}")


def stack_of(entry: dict[str, Any]) -> int:
    # The trial has its own process namespace, so /proc shows no process of another one.
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            parent = int((process / "stat").read_text().rpartition(")")[2].split()[1])
            is_stack = b"userland-stack" in (process / "cmdline").read_bytes()
            if is_stack and parent in (entry["launcher_pid"], entry["sidecar_pid"]):
                return int(process.name)
    raise TrialError(f"{entry['workload']} has no user-space stack")
