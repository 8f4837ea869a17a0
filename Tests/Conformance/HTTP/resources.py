"""Memory doesn't grow with the size of a stream, and descriptors don't grow with the number of connections."""

import os
import random
import re
import select
import time
from collections.abc import Callable
from pathlib import Path

from board import wait_for
from routes import http_processes, sidecar_processes
from scene import Scene, has_data, mesh_only
from upgrades import SWITCHED, UPGRADE
from wire import CHUNKED, LAST_CHUNK, OK, TIMEOUT, UNTIL_CLOSE, End, chunk, equal, exchange, passes, request, sized

BLOCK = random.Random(1).randbytes(250_000)
GROWTH_LIMIT_KIB = 6 * 1024
# A sidecar keeps up to 48 blank sockets of a kind, and opens its file of records late.
SPARE_DESCRIPTORS = 80


def status_value(process: Path, name: str) -> int:
    return int(re.search(rf"^{name}:\s+(\d+)", (process / "status").read_text(), re.MULTILINE)[1])


class Memory:
    """Watches the private memory of each process that carries requests."""

    def __init__(self, scene: Scene) -> None:
        self.processes = sidecar_processes()
        assert self.processes or scene.is_direct
        self.first = self.peak = self.current()

    def current(self) -> list[int]:
        return [status_value(process, "RssAnon") for process in self.processes]

    def sample(self) -> None:
        self.peak = list(map(max, self.peak, self.current()))
        assert all(peak - first < GROWTH_LIMIT_KIB for peak, first in zip(self.peak, self.first, strict=True)), self

    def __str__(self) -> str:
        return f"the private memory went from {self.first} to {self.peak} KiB" if self.processes else ""


def block_count(scene: Scene) -> int:
    return 1024 if scene.is_long else 128


def transfer(scene: Scene, sender: End, sent: bytes, read: Callable[[], bytes], received: bytes) -> str:
    """Repeats a block to a reader that starts once all buffers are full, and then pauses regularly."""
    count, memory = block_count(scene), Memory(scene)
    filled = sender.fill(sent, count * len(sent))
    memory.sample()

    def send_rest() -> None:
        for number in range(filled // len(sent), count):
            sender.send(sent[max(0, filled - number * len(sent)) :])

    sending = scene.beside(send_rest)
    pending = bytearray()
    for number in range(count):
        while len(pending) < len(received):
            part = read()
            assert part, f"the stream ended in block {number} of {count}"
            pending += part
        assert pending.startswith(received), f"block {number} differs"
        del pending[: len(received)]
        if number % 16 == 0:
            time.sleep(0.01)
            memory.sample()
    sending.result()
    equal(pending, b"")
    return str(memory)


def transfer_unchanged(scene: Scene, sender: End, receiver: End, block: bytes = BLOCK) -> str:
    return transfer(scene, sender, block, lambda: receiver.reader.read(len(block)), block)


def check_large_sized_bodies(scene: Scene) -> str:
    size = block_count(scene) * len(BLOCK)
    client, program, _ = scene.begin(request("PUT /open/", f"Content-Length: {size}"))
    transfer_unchanged(scene, client, program)
    passes(program, client, sized(size))
    note = transfer_unchanged(scene, program, client)
    exchange(client, program)
    return note


def check_large_chunked_bodies(scene: Scene) -> None:
    client, program, _ = scene.begin(request("PUT /open/", "Transfer-Encoding: chunked"))
    transfer(scene, client, chunk(BLOCK), program.chunk, BLOCK)
    passes(client, program, LAST_CHUNK)
    passes(program, client, CHUNKED)
    transfer_unchanged(scene, program, client, chunk(BLOCK))
    passes(program, client, LAST_CHUNK)
    exchange(client, program)


def check_large_tunnel(scene: Scene) -> None:
    client, program, _ = scene.begin(request("GET /open/", *UPGRADE))
    passes(program, client, SWITCHED)
    transfer_unchanged(scene, client, program)
    transfer_unchanged(scene, program, client)


@mesh_only
def check_waiting_bytes(scene: Scene) -> None:
    """A client keeps sending behind a request that has no response yet, and then resets its connection."""
    memory, pairs = Memory(scene), []
    for fields in ((), UPGRADE):
        client, program, _ = scene.begin(request("GET /open/", *fields))
        pairs.append((client, program))
        client.fill(request() * 1000, 1 << 26)
        memory.sample()
    for client, _ in pairs:
        client.reset()
    for _, program in pairs:
        assert select.select([program.socket], [], [], TIMEOUT)[0], "the reset didn't reach the program"
    memory.sample()


@mesh_only
def check_descriptors(scene: Scene) -> None:
    processes = sidecar_processes()

    def counts() -> list[int]:
        return [len(os.listdir(directory / "fd")) for directory in processes]

    before, memory = counts(), Memory(scene)
    inspectors = http_processes()
    limits = [count + SPARE_DESCRIPTORS * (processes[index] not in inspectors) for index, count in enumerate(before)]
    states = (
        (b"", None),
        (b"GET /op", None),
        (b"?\r\n", None),
        (request("GET /secret"), None),
        (request("PUT /open/", "Content-Length: 4"), b""),
        (request(), OK),
        (request(), UNTIL_CLOSE),
        (request("GET /open/", *UPGRADE), SWITCHED),
    )
    draw = random.Random(1)
    for message, response in states * (250 if scene.is_long else 12):
        client, program = scene.pair()
        # A published port connects again if the program resets before the sidecar has seen the connection succeed.
        client.send(request())
        # An earlier request that crossed the program's close has moved to a new connection, and was refused there.
        while scene.is_peer and not has_data(program):
            program.close()
            program = scene.accept()
        program.head()
        passes(program, client, OK)
        client.send(message)
        if response is not None:
            program.head()
            passes(program, client, response)
        for end in draw.sample([client, program], 2):
            draw.choice([end.close, end.reset])()
    for _ in range(20):
        scene.pair()
    scene.close_ends()
    is_back = wait_for(lambda: all(now <= limit for now, limit in zip(counts(), limits, strict=True)), TIMEOUT)
    assert is_back, f"the sidecars and their HTTP processes had {before} descriptors, and now have {counts()}"
    memory.sample()
