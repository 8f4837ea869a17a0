"""Only a WebSocket that the program has accepted becomes a tunnel."""

import asyncio
import random

import websockets
from scene import Scene, mesh_only
from wire import OK, TIMEOUT, equal, exchange, passes, request

UPGRADE = ("Connection: keep-alive, Upgrade", "Upgrade: websocket")
SWITCHED = b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
H2C = ("Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABk")


def check_websocket(scene: Scene) -> None:
    async def echo(peer) -> None:
        await peer.send("first")
        async for message in peer:
            await peer.send(message)

    async def talk() -> None:
        client = scene.connect()
        client.reader.close()
        async with (
            websockets.serve(echo, sock=scene.listener.dup(), subprotocols=["echo"]),
            websockets.connect("ws://server/open/", sock=client.socket, subprotocols=["echo"]) as peer,
        ):
            equal((peer.subprotocol, await peer.recv()), ("echo", "first"))
            for message in ("café", b"", random.Random(1).randbytes(500_000)):
                await peer.send(message)
                equal(await peer.recv(), message)
            await (await peer.ping())
        equal(peer.close_code, 1000)

    asyncio.run(asyncio.wait_for(talk(), TIMEOUT))


def check_tunnel(scene: Scene) -> None:
    """Both sides send bytes in the same segment as their heads, and the tunnel closes one direction at a time."""
    for closer in (0, 1):
        client, program, _ = scene.begin(request("GET /open/", *UPGRADE) + b"\x81early")
        passes(program, client, SWITCHED + b"\x81first")
        program.expect(b"\x81early")
        first, second = (program, client) if closer else (client, program)
        first.shut()
        equal(second.rest(), (b"", "clean"))
        second.send(b"\x88last")
        second.close()
        equal(first.rest(), (b"\x88last", "clean"))


def check_ignored_upgrade(scene: Scene) -> None:
    for fields in (UPGRADE, H2C):
        client, program, _ = scene.begin(request("GET /open/", *fields))
        passes(program, client, OK)
        exchange(client, program)


def check_h2c_offer_with_body(scene: Scene) -> None:
    """Java's HttpClient and `curl --http2` send this."""
    client, program, _ = scene.begin(request("POST /open/", *H2C, "Content-Length: 4") + b"bo")
    program.expect(b"bo")
    passes(client, program, b"dy")
    passes(program, client, OK)
    exchange(client, program)


@mesh_only
def check_other_upgrades_are_removed(scene: Scene) -> None:
    _, _, head = scene.begin(request("GET /open/", *H2C))
    equal(head.values("upgrade") + head.values("http2-settings") + head.values("connection"), [])
    for fields in (["Upgrade: websocket, h2c"], ["Upgrade: websocket", "Upgrade: h2c"]):
        _, _, head = scene.begin(request("GET /open/", "Connection: Upgrade", *fields))
        equal(head.tokens("upgrade") - {"websocket"}, set())


@mesh_only
def check_denied_after_refused_upgrade(scene: Scene) -> None:
    denied = request("GET /secret")
    for fields in (UPGRADE, H2C):
        for early, late in ((denied, b""), (b"", denied)):
            client, program, _ = scene.begin(request("GET /open/", *fields) + early)
            passes(program, client, b"HTTP/1.1 426 Upgrade Required\r\nContent-Length: 0\r\n\r\n")
            client.offer(late)
            equal(client.status(), 403)
            client.close()
            equal(program.rest()[0], b"")


@mesh_only
def check_unrequested_switch(scene: Scene) -> None:
    for fields in ((), H2C):
        client, program, _ = scene.begin(request("GET /open/", *fields) + request("GET /secret"))
        program.send(SWITCHED)
        equal(client.status(), 502)
        client.close()
        equal(program.rest()[0], b"")
