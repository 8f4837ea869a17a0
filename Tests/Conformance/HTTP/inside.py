"""Carries out one job as the first process of new namespaces: `inside.py JOB DIRECTORY STAGE`, with the job as JSON.

It prints a line of JSON for each check.
"""

import importlib
import json
import os
import sys
import time
import traceback
from collections.abc import Callable
from functools import partial
from pathlib import Path

import exchanges
import spellings
from cases import Case
from jobs import MODULES, Job
from lab import Lab
from pages import Survey
from routes import DIRECT, PEER_PATHS, http_processes
from runner import replaced_sidecars
from scene import Check, Scene
from trial import reap_until


def attempt(route: str, name: str, action: Callable[[], str | None]) -> bool:
    started, note, problem = time.monotonic(), None, None
    try:
        note = action()
    except Exception as error:
        frames = [frame for frame in traceback.extract_tb(error.__traceback__) if frame.filename != __file__]
        lines = [f"{Path(frame.filename).name}:{frame.lineno}: {frame.line}" for frame in frames]
        problem = "".join(traceback.format_exception_only(error)) + "\n".join(lines[:3])
    print(json.dumps([route, name, time.monotonic() - started, note, problem]), flush=True)
    return problem is None


def play(check: Check, scene: Scene) -> str | None:
    processes = http_processes()
    note = check(scene)
    scene.close_ends()
    assert hasattr(check, "is_destructive") or http_processes() == processes, "`mesh-sidecar http` crashed"
    return note


def play_all(job: Job, lab: Lab, route: str) -> None:
    checks = {
        name.removeprefix("check_"): check
        for module in MODULES[job.subject]
        for name, check in vars(importlib.import_module(module)).items()
        if name.startswith("check_")
    }
    scene = None
    for name in job.checks or checks:
        check = checks[name]
        if route == DIRECT and hasattr(check, "is_mesh_only"):
            continue
        if hasattr(check, "is_peer_only") and not route.startswith(PEER_PATHS):
            continue
        if hasattr(check, "is_long_only") and not (job.is_long or job.checks):
            continue
        scene = scene or Scene(lab, route, job.is_long, "grpc" if job.subject == "grpc" else "http")
        if not attempt(route, name, partial(play, check, scene)) or hasattr(check, "is_destructive"):
            scene.stop()
            scene = None
    if scene:
        scene.stop()


def main() -> int:
    if child := os.fork():
        return reap_until(child)
    job = Job(**json.loads(sys.argv[1]))
    settings = frozenset(["user"] if job.is_user else [])
    lab = Lab(Case(job.subject, "", "", settings), Path(sys.argv[2]), Path(sys.argv[3]))
    lab.build()
    if any(route.startswith("hosts") for route in job.routes):
        lab.join_hosts()
    if job.subject in MODULES:
        for route in job.routes:
            play_all(job, lab, route)
    elif job.subject == "exchanges":
        for route in job.routes:
            attempt(route, "tcp", partial(exchanges.compare, lab, route, job.seed, job.count))
    else:
        site = spellings.BY_POLICY if job.has_policy else spellings.BY_ACCEPTS
        survey = Survey(lab, job.subject, site, spellings.generate(site, job.seed, job.count))
        for route in dict.fromkeys([DIRECT, *job.routes]):
            attempt(route, "paths", partial(survey.check, route))
    crashed = replaced_sidecars(lab.directory)
    assert not crashed, f"the sidecars of {crashed} crashed"
    return 0


if __name__ == "__main__":
    sys.exit(main())
