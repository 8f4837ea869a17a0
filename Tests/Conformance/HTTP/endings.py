"""The end of a connection arrives as it does without mesh, and a failure never looks like a complete message."""

import os
import random
import select
import signal
import socket
import time
from pathlib import Path

from routes import http_processes
from scene import Scene, destructive, mesh_only, peer_only
from wire import CHUNKED, OK, UNTIL_CLOSE, chunk, equal, exchange, forward, passes, request, sized

TOO_LARGE = b"HTTP/1.1 413 Content Too Large\r\nContent-Length: 0\r\n\r\n"


def check_close_delimited(scene: Scene) -> None:
    client, program, _ = scene.begin(request())
    program.send(UNTIL_CLOSE + OK * 500)
    program.close()
    equal(client.rest(), (UNTIL_CLOSE + OK * 500, "clean"))


def check_half_close(scene: Scene) -> None:
    client, program = scene.pair()
    client.send(request())
    client.shut()
    program.head()
    equal(program.rest(), (b"", "clean"))
    passes(program, client, OK)
    program.close()
    equal(client.rest(), (b"", "clean"))


def check_idle_close(scene: Scene) -> None:
    for closer in (0, 1):
        for is_used in (False, True):
            ends = scene.pair()
            if is_used:
                exchange(*ends)
            ends[closer].close()
            equal(ends[1 - closer].rest(), (b"", "clean"))


def check_close_without_response(scene: Scene) -> None:
    """Clients repeat a request that crosses the close of a kept-alive connection, unless they get a response."""
    client, program = scene.pair()
    exchange(client, program)
    forward(client, program, request("POST /open/"))
    program.close()
    equal(client.rest()[0], b"")


@peer_only
def check_get_is_repeated_once(scene: Scene) -> None:
    for answer in (OK, b""):
        client, program = scene.pair()
        exchange(client, program)
        head = forward(client, program, request())
        program.close()
        program = scene.accept()
        equal(program.head(), head)
        passes(program, client, answer)
    program.close()
    equal(client.rest()[0], b"")


def check_early_response(scene: Scene) -> None:
    """The program answers at once, and then discards the body, as nginx does."""
    body = bytes(1 << 20)
    client, program, _ = scene.begin(request("POST /open/", f"Content-Length: {len(body)}"))
    passes(program, client, TOO_LARGE)
    sending = scene.beside(client.send, body)
    program.expect(body)
    sending.result()
    exchange(client, program)


def check_early_response_and_close(scene: Scene) -> None:
    """The program closes with the body unread, so its kernel sends a reset after the response."""
    client, program, _ = scene.begin(request("POST /open/", f"Content-Length: {1 << 30}"))
    client.fill(bytes(1 << 16), 1 << 28)
    program.send(TOO_LARGE)
    program.close()
    equal(client.rest()[0], TOO_LARGE)


def check_program_reset(scene: Scene) -> None:
    for start in (UNTIL_CLOSE + b"part", sized(10) + b"part", CHUNKED + chunk(b"part")):
        client, program, _ = scene.begin(request())
        passes(program, client, start)
        program.reset()
        equal(client.rest(), (b"", "reset"))


def check_client_reset(scene: Scene) -> None:
    for start in (b"", UNTIL_CLOSE + b"part"):
        client, program, _ = scene.begin(request())
        passes(program, client, start)
        client.reset()
        equal(program.rest(), (b"", "reset"))


def check_truncated_messages(scene: Scene) -> None:
    """No last chunk is added."""
    client, program, _ = scene.begin(request("POST /open/", "Transfer-Encoding: chunked") + chunk(b"a"))
    equal(program.chunk(), b"a")
    client.close()
    equal(program.rest()[0], b"")

    client, program, _ = scene.begin(request())
    program.send(CHUNKED + chunk(b"part"))
    program.close()
    equal(client.rest()[0], CHUNKED + chunk(b"part"))


@mesh_only
@destructive
def check_killed_http_process(scene: Scene) -> None:
    """The callee has one, and so has a caller that is a workload."""
    assert http_processes()
    for process in http_processes():
        kill_during_responses(scene, process)


def kill_during_responses(scene: Scene, process: Path) -> None:
    flowing, stalled = (scene.begin(request())[:2] for _ in range(2))
    for client, program in (flowing, stalled):
        passes(program, client, UNTIL_CLOSE + b"part")
    stalled[1].fill(bytes(1 << 16), 1 << 28)
    os.kill(int(process.name), signal.SIGKILL)
    equal([end.rest()[1] for end in (*flowing, *stalled)], ["reset"] * 4)
    scene.await_service()
    client, _ = scene.pair()
    client.send(request("GET /secret"))
    equal(client.status(), 403)


@destructive
def check_exit_after_response(scene: Scene) -> None:
    response = UNTIL_CLOSE + random.Random(1).randbytes(8_000_000)
    file = scene.lab.directory / "response"
    file.write_bytes(response)
    client, program, _ = scene.begin(request())
    control = scene.server.control
    socket.send_fds(control, [f"send-and-exit {file}".encode()], [program.socket.fileno()])
    program.close()
    scene.listener.close()
    # The client is slow, so that the buffers are full when the program exits.
    position = 0
    while not select.select([control], [], [], 0.005)[0]:
        client.expect(response[position : position + 100_000])
        position += 100_000
    equal(control.recv(4096), b"done")
    time.sleep(3 if scene.is_long else 0.3)
    client.expect(response[position:])
    equal(client.rest(), (b"", "clean"))
