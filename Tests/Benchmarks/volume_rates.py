"""What `volume-server` and `sync-copies` share: their options, and the rounds in which they run volume_loads.py."""

import abc
import argparse
import collections
import contextlib
import glob
import json
import os
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from statistics import median

import volume_loads
from processes import Failure, Processes, until

SUBJECTS = ("pgbench", "sqlite", "files", "memory")
LOAD_TIMEOUT = 1800


class Volumes(abc.ABC):
    """One volume for each way. The first way is that of the volume server, and is compared with the others."""

    environment: dict[str, str] | None = None

    def __init__(self, processes: Processes, options: argparse.Namespace, ways: Sequence[str]) -> None:
        self.processes, self.options, self.ways = processes, options, ways

    @abc.abstractmethod
    def command(self, way: str, program: list[str]) -> list[str]:
        """The command that runs a program in a workload with that way's volume."""

    @abc.abstractmethod
    def server(self) -> int:
        """The process id of the volume server, which has to run."""

    def sample(self, way: str) -> contextlib.AbstractContextManager[None]:
        """Surrounds each load."""
        return contextlib.nullcontext()

    def load_command(self, way: str, load: str, seconds: float = 0, *arguments: int) -> list[str]:
        return self.command(way, ["/usr/bin/python3", "/volume_loads.py", way, load, *map(str, (seconds, *arguments))])

    def run(self, way: str, load: str, seconds: float, *arguments: int) -> dict[str, float]:
        with self.sample(way):
            # The dirty pages of the previous sample would otherwise be written during this one.
            os.sync()
            command = self.load_command(way, load, seconds, *arguments)
            output = self.processes.run(command, LOAD_TIMEOUT, env=self.environment)
        rates: dict[str, float] = json.loads(next(line for line in output.splitlines() if line.startswith("{")))
        return rates

    def hold(self, load: str, *arguments: int) -> None:
        """Starts a load that stays, and waits until it is ready."""
        name = f"{load}-{time.monotonic_ns()}"
        launch = self.processes.start(name, self.load_command(self.ways[0], load, 0, *arguments), env=self.environment)
        try:
            until(f"the start of {load}", LOAD_TIMEOUT,
                  lambda: volume_loads.READY in self.processes.log_tail(name), launch)
        except Failure as problem:
            raise Failure(f"{problem}: {self.processes.log_tail(name)}") from None

    def compare(self, load: str, seconds: float, *arguments: int) -> None:
        samples: dict[str, dict[str, list[float]]] = collections.defaultdict(lambda: {way: [] for way in self.ways})
        for number in range(self.options.rounds):
            for way in self.ways if number % 2 else reversed(self.ways):
                for title, value in self.run(way, load, seconds, *arguments).items():
                    samples[title][way].append(value)
        for title, values in samples.items():
            ratios = [f"{ratio(values[self.ways[0]], values[way])} of {way}" for way in self.ways[1:]]
            rates = [f"{way} {spread(values[way])}" for way in self.ways]
            print(f"{title}: {', '.join(ratios)}, n={self.options.rounds}; {', '.join(rates)}", flush=True)

    def measure_rates(self, subject: str) -> None:
        if subject == "pgbench":
            for way in self.ways:
                self.run(way, "pgbench_tables", 0, self.options.scale)
            for clients in self.options.clients:
                self.compare("pgbench", self.options.seconds, clients)
        else:
            self.compare(subject, self.options.seconds / 5)

    def idle_memory(self) -> float:
        with self.sample(self.ways[0]):
            self.hold("hold_files", self.options.files)
            # The kernel releases closed files asynchronously, so the server isn't idle at once.
            time.sleep(2)
            return anonymous_mib(self.server())

    def peak_memory(self) -> float:
        """The kernel keeps no peak of RssAnon, so this samples it. That is why no rate is taken from this run."""
        way = self.ways[0]
        self.run(way, "pgbench_tables", 0, self.options.scale)
        server, peak = self.server(), 0.0

        def has_ended() -> bool:
            nonlocal peak
            peak = max(peak, anonymous_mib(server))
            return launch.poll() is not None

        with self.sample(way):
            command = self.load_command(way, "pgbench", self.options.seconds, 16)
            launch = self.processes.start("pgbench", command, env=self.environment)
            until("the end of pgbench", LOAD_TIMEOUT, has_ended)
            if launch.returncode != 0:
                raise Failure(f"pgbench exited with {launch.returncode}: {self.processes.log_tail('pgbench')}")
        return peak


def spread(values: list[float], digits: int = 0) -> str:
    return f"{median(values):,.{digits}f} [{min(values):,.{digits}f} to {max(values):,.{digits}f}]"


def ratio(ours: list[float], theirs: list[float]) -> str:
    rounds = [one / other for one, other in zip(ours, theirs, strict=True)]
    return f"{median(ours) / median(theirs):.2f}x [{min(rounds):.2f} to {max(rounds):.2f}]"


def anonymous_mib(process: int) -> float:
    try:
        status = Path(f"/proc/{process}/status").read_text()
        return int(status.split("RssAnon:")[1].split()[0]) / 1024
    except (OSError, IndexError):
        raise Failure(f"the server {process} exited during the measurement") from None


def measure(options: argparse.Namespace, new_volumes: Callable[[str], Iterator[Volumes]]) -> None:
    """Each subject gets new volumes and a new server, so that none inherits another one's memory."""
    volumes_of = contextlib.contextmanager(new_volumes)
    for subject in options.subjects:
        if subject != "memory":
            with volumes_of(subject) as volumes:
                volumes.measure_rates(subject)
            continue
        for title, read in ((f"idle after {options.files:,} files", Volumes.idle_memory),
                            ("peak under pgbench", Volumes.peak_memory)):
            values = []
            for _ in range(options.rounds):
                with volumes_of(subject) as volumes:
                    values.append(read(volumes))
            print(f"the server's RssAnon, {title}, MiB: {spread(values, 1)}, n={len(values)}", flush=True)


def new_parser(description: str) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("words", nargs="*", metavar="ROUNDS | SUBJECT")
    parser.add_argument("--seconds", type=int, default=10,
                        help="of a run of pgbench after its warm-up (10); the other loads take a fifth of it")
    parser.add_argument("--clients", type=int, action="append", help="of pgbench; may be repeated (1 and 16)")
    parser.add_argument("--scale", type=int, default=16, help="of pgbench's tables (16)")
    parser.add_argument("--files", type=int, default=100_000, help="of the subject memory (100000)")
    return parser


def parse_options(parser: argparse.ArgumentParser) -> argparse.Namespace:
    options = parser.parse_intermixed_args()
    options.rounds = int(options.words.pop(0)) if options.words and options.words[0].isdigit() else 5
    options.subjects = options.words or SUBJECTS
    options.clients = options.clients or [1, 16]
    if unknown := [word for word in options.subjects if word not in SUBJECTS]:
        parser.error(f"there is no subject {unknown[0]}; choose from {', '.join(SUBJECTS)}")
    if min(options.rounds, options.seconds, options.files, *options.clients) < 1:
        parser.error("ROUNDS, --seconds, --clients and --files must be at least 1")
    if options.scale < (most := max(options.clients + [16] * ("memory" in options.subjects))):
        parser.error(f"--scale must be at least {most}, or the clients wait for each other's rows instead of the disk")
    if {"pgbench", "memory"} & set(options.subjects) and not glob.glob(f"{volume_loads.POSTGRES_PROGRAMS}/pgbench"):
        parser.error("there is no pgbench; run: Scripts/dependencies test")
    return options


def describe_machine(directory: str, remedy: str) -> None:
    kind = volume_loads.run("findmnt", "--noheadings", "--output", "FSTYPE", "--target", directory).split()[-1]
    if kind in ("tmpfs", "ramfs"):
        sys.exit(f"error: {directory} is on {kind}, where a sync is free; {remedy}")
    print(f"Linux {os.uname().release}, {os.cpu_count()} cores, {kind}, load {os.getloadavg()[0]:.1f}", flush=True)
