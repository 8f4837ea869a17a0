"""Carries out one case: `trial.py CASE DIRECTORY STAGE`.

It runs as the first process of new process, mount and network namespaces, so its end removes everything that it has
started. It prints an empty line once both sides have started, and its observation as JSON at the end.
"""

import json
import os
import signal
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path

import faults
from board import TIMEOUT, Board, wait_for
from cases import KERNEL, MESH_PATHS, Case
from lab import COMMAND_TIMEOUT, IPV4, IPV6, Lab, TrialError

PORT = 7000
IMAGE = "localhost/actor:1"
# Every user can run the system's interpreter, and the image gets it with the host's /usr.
PYTHON = "/usr/bin/python3"


class Trial:
    def __init__(self, case: Case, directory: Path, stage: Path) -> None:
        self.case = case
        self.lab = Lab(case, directory, stage)
        self.board = Board(str(directory / "board"))
        self.problems: list[str] = []
        self.served = f"{PORT}/udp" if case.script.is_udp else str(PORT)

    def prepare(self) -> None:
        case, lab = self.case, self.lab
        lab.build()
        lab.make_directory(Path(self.board.directory))
        is_ipv6 = "ipv6" in case.settings
        address = IPV6["a"] if is_ipv6 else IPV4["a"]
        setup = {
            "host": "server.mesh" if case.path in ("same", "hosts") else address,
            "port": PORT,
            "is_ipv6": is_ipv6,
            "is_lossy": "loss" in case.settings,
            "is_kernel": case.path == KERNEL,
            "is_restarted": case.is_restarted,
        }
        self.board.append("setup", json.dumps(setup | case.script.sides))
        if case.script.kind == "dns":
            lab.start_name_server()
        if case.fault:
            faults.prepare(lab, case.fault)
        if case.path == "hosts" or "remote" in case.settings:
            lab.join_hosts()
        if "image" in case.settings:
            for host in {lab.host_of(side) for side, paths in MESH_PATHS.items() if case.path in paths}:
                lab.mesh(host, "image", "import", str(lab.stage / "image.tar"), IMAGE)

    def actor(self, side: str) -> list[str]:
        return [PYTHON, "-S", "-E", str(self.lab.stage / "code/actor.py"), self.board.directory, side]

    def write_config(self, side: str) -> str:
        case = self.case
        config: dict[str, object] = {"mesh": 1, "workload": side, "datapath": case.datapath}
        config["command"] = self.actor(side)
        if case.path in ("publish", "managed"):
            config["publish"] = [self.served]
        elif case.path == "egress":
            config["egress"] = [f"{IPV4['a']}:{PORT}"]
        elif side == "server":
            config |= {"serves": [self.served], "accepts": ["client"]}
        else:
            config["calls"] = ["server"]
        if case.script.kind == "dns":
            config["egress"] = ["public", "lan"]
        if "remote" in case.settings:
            config["hosts"] = ["b"]
        if "image" in case.settings:
            code = self.lab.stage / "code"
            config["image"] = IMAGE
            config["volumes"] = ["/usr:/usr:ro", f"{code}:{code}:ro", f"{self.board.directory}:{self.board.directory}"]
            # The kernel doesn't let process 1 kill itself.
            config["init"] = case.script.has_step(side, "kill")
        path = self.lab.directory / f"{side}.yaml"
        path.write_text(json.dumps(config))
        return str(path)

    def await_mark(self, name: str, problem: str) -> None:
        wait_for(lambda: self.board.has(name) or self.problems, COMMAND_TIMEOUT)
        if not self.board.has(name):
            raise TrialError(problem)

    def launch(self, side: str) -> None:
        """Runs the lives of a side, one after the other."""
        words = self.actor(side)
        if self.case.path in MESH_PATHS[side]:
            words = [str(self.lab.executables(side) / "mesh-launch"), "--config", self.write_config(side)]
        command = self.lab.command(self.lab.host_of(side), words)
        codes = (0, -signal.SIGKILL, 128 + signal.SIGKILL) if self.case.script.has_step(side, "kill") else (0,)
        for _ in self.case.script.sides[side]:
            with open(self.lab.directory / f"{side}.stderr", "a") as log:
                try:
                    code = subprocess.call(command, stdout=log, stderr=log, timeout=COMMAND_TIMEOUT)
                except subprocess.TimeoutExpired:
                    raise TrialError(f"the {side} was killed after {COMMAND_TIMEOUT} s") from None
            if code not in codes:
                raise TrialError(f"the {side} ended with the exit code {code}")
        if not self.board.has(f"{side}.done"):
            raise TrialError(f"the {side} didn't finish its script")

    def play_server(self) -> None:
        if self.case.path != "managed":
            self.launch("server")
            return
        self.lab.mesh("a", "apply", self.write_config("server"))
        self.board.mark("applied")
        if self.case.is_restarted:
            self.await_mark("met", "the client never reached the server")
            self.lab.mesh("a", "restart", "server")
        self.await_mark("server.done", "the server didn't finish its script")

    def play_client(self) -> None:
        if self.case.path == "managed":
            self.await_mark("applied", "the server wasn't applied")
        self.await_mark("ready", "the server never became ready")
        self.launch("client")

    def play_fault(self) -> None:
        self.await_mark("flowing", "the stream never started")
        faults.strike(self.lab, self.case.fault or "")
        self.board.append("struck", str(time.monotonic()))

    def guarded(self, action: Callable[[], None]) -> None:
        try:
            action()
        except TrialError as error:
            self.problems.append(str(error))
        except Exception:
            # A defect of the test has to fail the case, instead of ending one thread unnoticed.
            self.problems.append(traceback.format_exc())

    def play(self) -> None:
        self.prepare()
        actions = [self.play_server, self.play_client, *([self.play_fault] if self.case.fault else [])]
        threads = [threading.Thread(target=self.guarded, args=[action], daemon=True) for action in actions]
        for thread in threads:
            thread.start()
        # An upgrade needs more processor time than a start, so it counts as a part of the start.
        started = "struck" if self.case.fault else "client.lives"
        wait_for(lambda: self.board.has(started) or self.problems, COMMAND_TIMEOUT)
        print(flush=True)
        for thread in threads:
            while thread.is_alive() and not self.problems:
                thread.join(0.2)
        if self.problems:
            # The other side's observation may explain the problem.
            wait_for(lambda: not any(thread.is_alive() for thread in threads), TIMEOUT / 4)


def reap_until(child: int) -> int:
    """Collects the orphans of the namespace, as any first process has to."""
    while True:
        process, status = os.wait()
        if process == child:
            return os.waitstatus_to_exitcode(status)


def main() -> int:
    child = os.fork()
    if child != 0:
        return reap_until(child)
    trial = Trial(Case.parse(sys.argv[1]), Path(sys.argv[2]), Path(sys.argv[3]))
    trial.guarded(trial.play)
    notes = {side: trial.board.lines(side) for side in ("server", "client")}
    print(json.dumps({"notes": notes, "problems": trial.problems}), flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
