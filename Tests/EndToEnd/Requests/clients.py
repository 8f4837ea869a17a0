"""Deploys `replica`, and directs `client`, which keeps one connection or gRPC channel to it."""

import contextlib
import importlib.util
import json
import select
import shlex
import subprocess
from collections import Counter, defaultdict, namedtuple
from pathlib import Path

from domain import HTTP, peer, published
from world import TIMEOUT, Unavailable, expect, until

# The program's port and the published port, by protocol.
PORTS = {"http": (8080, 8010), "grpc": (50051, 8011)}
BOTH = tuple(PORTS)
RESET = "ConnectionResetError"

# `status` is 200 for a successful gRPC call, and a name for any other call and for a request without a response.
Answer = namedtuple("Answer", "status body mark begun seconds socket")


def replicas(hosts, count=3, protocols=("http",), version="1"):
    """The keys of a workload that runs `replica`."""
    if "grpc" in protocols and not importlib.util.find_spec("grpc"):
        raise Unavailable("python3-grpcio isn't installed")
    return {
        "command": [f"{Path.cwd()}/replica", str(Path.cwd()), version, *protocols], "version": version,
        "hosts": [host.listed_name for host in hosts], "instances": count, "accepts": ["client", "web"],
        "serves": [{"port": PORTS[protocol][0], "protocol": protocol} for protocol in protocols],
        "publish": [f"{PORTS[protocol][1]}:{PORTS[protocol][0]}" for protocol in protocols],
        "health": {"test": f"tcp://localhost:{HTTP['port']}", "interval": "1s", "retries": 30}}


def journal():
    """The instances that have received each marked request."""
    seen = defaultdict(list)
    for mark, instance in map(str.split, Path("journal").read_text().splitlines()):
        seen[mark].append(instance)
    return seen


def failures(answers):
    return Counter(answer.status for answer in answers if answer.status != 200)


def connections(answers):
    return len({answer.socket for answer in answers if answer.status == 200})


def is_unbroken(answers):
    return not failures(answers) and connections(answers) == 1


def summary(answers):
    lost = [answer for answer in answers if answer.status != 200]
    details = f" {dict(failures(answers))}, first {lost[0].body[:120]!r}" if lost else ""
    return (f"{len(lost)} of {len(answers)} failed{details}; connections: {connections(answers)}; "
            f"slowest {max(answer.seconds for answer in answers):.2f} s")


class Figures(contextlib.AbstractContextManager):
    """Prints all figures of a check before it fails for any of them."""

    def __init__(self):
        self.missed = []

    def expect(self, condition, text):
        print(f"    {text}{'' if condition else '  <- wrong'}")
        if not condition:
            self.missed.append(text)

    def __exit__(self, error, *_):
        expect(error or not self.missed, f"wrong figures: {len(self.missed)}, first {self.missed[:1]}")


class Client(contextlib.AbstractContextManager):
    """A request is `METHOD PATH [BODY]`, in which `?mark` becomes a unique query. `IDLE` waits for the end."""

    def __init__(self, way, protocol="http", target=None):
        self.name, self.protocol = f"{protocol}, {way.name}", protocol
        command = f"{way.prefix} {Path.cwd()}/client {protocol} {target or way.url.removeprefix('http://')}"
        with open("logs/clients.log", "a") as log:
            self.process = subprocess.Popen(
                shlex.split(command), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)

    def begin(self, request, count=None, threads=1):
        """Without a count, it sends about 30 requests a second at most, until `stop`."""
        print(json.dumps([request, count, threads]), file=self.process.stdin, flush=True)

    def answers(self):
        expect(select.select([self.process.stdout], [], [], TIMEOUT)[0], f"{self.name}: the client is stuck")
        line = self.process.stdout.readline()
        expect(line, f"{self.name}: the client has exited: {Path('logs/clients.log').read_text()[-600:]}")
        return [Answer(*fields) for fields in json.loads(line)]

    def stop(self):
        print(file=self.process.stdin, flush=True)
        return self.answers()

    def send(self, request, count=1, threads=1):
        self.begin(request, count, threads)
        return self.answers()

    def wait(self, instances=1):
        """Waits until one batch of requests reaches that many instances, and returns their names."""
        def reached():
            names = {answer.body for answer in self.send("GET /", 4 * instances - 3) if answer.status == 200}
            return len(names) >= instances and sorted(names)

        return until(f"{instances} instances to answer {self.name}", reached, timeout=70)

    def __exit__(self, *_):
        self.process.terminate()
        self.process.communicate(timeout=TIMEOUT)


@contextlib.contextmanager
def clients(host, callee, protocols=("http",), datapaths=("auto",)):
    """Yields connected clients for each protocol: a peer for each datapath, and then one of the published port."""
    with contextlib.ExitStack() as stack:
        found = []
        for protocol in protocols:
            port, public = PORTS[protocol]
            ways = [*(peer(host, callee, port, datapath=path) for path in datapaths), published(host, public)]
            found += [stack.enter_context(Client(way, protocol)) for way in ways]
        for client in found:
            client.wait()
        yield found
