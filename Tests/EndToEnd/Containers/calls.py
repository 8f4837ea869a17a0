"""The workloads outside the containers, and the observations that all engines' checks share."""

import contextlib
import glob
import os
import re
import select
import shlex
import subprocess
from pathlib import Path

from images import SERVER
from world import HERE, TIMEOUT, Failure, expect, start, succeeds, until

CLIENT = "mesh-launch --name shop/client --call web:8080 --"
SIDECAR = "--name shop/web --serve 8080 --accept client --call db:5432"


class Connection(contextlib.AbstractContextManager):
    """An open connection to `answer`, through a socat that runs behind the given command."""

    def __init__(self, prefix, endpoint="db:5432"):
        self.process = subprocess.Popen(
            shlex.split(f"{prefix} socat - TCP:{endpoint}"), bufsize=0,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self.server = self.read().decode().strip()
        if not self.server:
            raise Failure(f"no answer from {endpoint}: {self.process.communicate(timeout=TIMEOUT)[1].decode()}")
        self.echo()

    def read(self):
        expect(select.select([self.process.stdout], [], [], TIMEOUT)[0], "the connection is open and silent")
        return self.process.stdout.read(65536)

    def echo(self, blocks=1):
        for _ in range(blocks):
            sent, received = os.urandom(32768), b""
            self.process.stdin.write(sent)
            while len(received) < len(sent):
                received += (more := self.read())
                expect(more, "the connection has ended early")
            expect(received == sent, "the echo differs")

    def expect_cut(self):
        expect(self.read() == b"", "the connection has delivered unexpected data")

    def __exit__(self, *_):
        self.process.communicate(timeout=TIMEOUT)


def inbound(host):
    return Connection(f"{host.prefix} {CLIENT}", "web.mesh:8080")


def both_ways(host, inside, endpoint="db:5432"):
    with inbound(host) as to_container, Connection(inside, endpoint) as to_host:
        expect(to_container.server != "machine" and to_host.server == "machine", "the wrong server has answered")


def start_database(host):
    server = SERVER.format(port=5432, script="web/bin/answer")
    start("db", f"{host.prefix} mesh-launch --name shop/db --serve 5432 --accept web -- {server}")
    until("shop/db to run", lambda: succeeds(f"{host.prefix} mesh status shop/db"))


@contextlib.contextmanager
def load(host, interval):
    """Calls shop/web continuously."""
    with calling("caller", f"{host.prefix} {CLIENT}", "web.mesh 8080", interval) as calls:
        yield calls


@contextlib.contextmanager
def calling(name, prefix, server, interval):
    """Yields a function that returns [time, verdict, detail] for each call so far."""
    log = Path(f"logs/{name}.log")
    log.write_text("")
    caller = start(name, f"{prefix} python3 '{HERE}/caller' {interval} {server}")
    try:
        yield lambda: re.findall(r"([\d.]+) (ok|failed) (.*)\n", log.read_text())
    finally:
        caller.terminate()
        caller.wait(TIMEOUT)


def expect_no_token(host, outputs):
    """Searches the outputs, all logs, and the arguments and environment of every process."""
    def plain(text):
        return re.sub(r"[\s-]", "", text).lower()

    texts = dict(enumerate(outputs))
    of_processes = [f"/proc/*/{name}" for name in ("cmdline", "environ", "root/mesh/**/*.log")]
    for pattern in (*of_processes, "**/*.log"):
        for path in glob.glob(pattern, recursive=True):
            with contextlib.suppress(OSError):
                texts[path] = Path(path).read_text(errors="replace")
    expect(any("\0--beside\0" in text for text in texts.values()), "the search doesn't see the sidecar's arguments")
    for source, text in texts.items():
        expect(not any(plain(token) in plain(text) for token in host.tokens), f"a token appears in {source}")
