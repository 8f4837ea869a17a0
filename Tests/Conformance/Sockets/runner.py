"""Runs trials side by side, each in namespaces of its own, and collects their results."""

import contextlib
import itertools
import json
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections import defaultdict
from dataclasses import dataclass, field
from pathlib import Path

from cases import Case

# The notes of the server and of the client.
Notes = dict[str, list[str]]

ISOLATE = ["setpriv", "--pdeathsig=KILL", "unshare", "--pid", "--net", "--mount-proc", "--fork", "--kill-child"]
# Every wait of a trial has a shorter limit. This one guards against a defect of the trial itself.
TRIAL_TIMEOUT = 400


@dataclass
class Observation:
    notes: Notes = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)
    stderr: str = ""


@dataclass
class Result:
    case: str
    build: str
    seconds: float
    mesh: Observation
    # The kernel runs a second time if mesh differs from its first run. It doesn't run for a case with a fault.
    kernel: list[Observation]


class Runner:
    def __init__(self, stage: Path, build: str) -> None:
        self.stage = stage
        self.build = build
        self.numbers = itertools.count()
        # A trial computes while it starts, and then mostly waits. With few starts at a time, a busy machine admits
        # trials more slowly, instead of starving the running ones into timeouts.
        self.starts = threading.Semaphore(len(os.sched_getaffinity(0)))
        self.lock = threading.Lock()
        self.processes: set[subprocess.Popen[str]] = set()
        self.is_stopped = False
        self.kernel_runs: dict[Case, list[Observation]] = defaultdict(list)
        self.kernel_locks: dict[Case, threading.Lock] = defaultdict(threading.Lock)

    def compare(self, case: Case) -> tuple[Result, Path]:
        """Returns the result, and the directory of the run through mesh, which the caller removes."""
        directory = self.new_directory()
        mesh, seconds = self.observe(case, directory)
        if not case.fault and not case.has_old_sidecar:
            mesh.problems += [f"the sidecar of {name} crashed" for name in replaced_sidecars(directory)]
        kernel = [] if case.fault else self.on_kernel(case.on_kernel, 1)
        if kernel and kernel[0].notes != mesh.notes:
            kernel = self.on_kernel(case.on_kernel, 2)
        return Result(str(case), self.build, round(seconds, 1), mesh, kernel), directory

    def on_kernel(self, case: Case, count: int) -> list[Observation]:
        with self.lock:
            runs = self.kernel_runs[case]
            lock = self.kernel_locks[case]
        with lock:
            while len(runs) < count:
                directory = self.new_directory()
                runs.append(self.observe(case, directory)[0])
                shutil.rmtree(directory)
            return runs[:count]

    def new_directory(self) -> Path:
        # The name is short, since the paths of unix sockets below it are limited to 108 bytes.
        directory = self.stage / str(next(self.numbers))
        directory.mkdir()
        return directory

    def observe(self, case: Case, directory: Path) -> tuple[Observation, float]:
        trial = [sys.executable, "-S", "-E", str(self.stage / "code/trial.py"), str(case), str(directory)]
        with self.starts:
            started = time.monotonic()
            process = self.start([*ISOLATE, *trial, str(self.stage)], directory)
            watchdog = threading.Timer(TRIAL_TIMEOUT, end, [process])
            watchdog.start()
            assert process.stdout
            output = process.stdout.readline()
        with process:
            output += process.stdout.read()
        watchdog.cancel()
        with self.lock:
            self.processes.remove(process)
        try:
            observation = Observation(**json.loads(output))
        except ValueError:
            observation = Observation(problems=[f"the trial ended with {process.returncode} and without a result"])
        observation.stderr = "".join(
            f"{log.stem}: {line}\n"
            for log in sorted(directory.glob("*.stderr"))
            for line in log.read_text(errors="replace").splitlines()[-20:]
        )
        return observation, time.monotonic() - started

    def start(self, words: list[str], directory: Path) -> subprocess.Popen[str]:
        with self.lock, open(directory / "trial.stderr", "w") as log:
            if self.is_stopped:
                raise InterruptedError
            process = subprocess.Popen(
                words,
                cwd=directory,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                start_new_session=True,
            )
            self.processes.add(process)
            return process

    def stop(self) -> None:
        with self.lock:
            self.is_stopped = True
            for process in self.processes:
                end(process)


def replaced_sidecars(directory: Path) -> list[str]:
    """Names the workloads with records of a second sidecar. A launcher replaces a crashed sidecar so quickly that a
    program which retries would hide the crash."""
    records = directory.glob("*/state/records/*/*/*.jsonl")
    return sorted({path.parent.name for path in records if b'"incarnation":2' in path.read_bytes()})


def end(process: subprocess.Popen[str]) -> None:
    """Kills the trial's first process if it exists, since `unshare` then waits until its namespace is empty."""
    with contextlib.suppress(OSError):
        children = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
        if children:
            os.kill(int(children[0]), signal.SIGKILL)
            return
    process.kill()
