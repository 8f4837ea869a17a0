"""The responses that mesh gives itself, and its changes to requests, as docs/guides/http.md lists them."""

import contextlib
from collections.abc import Iterator

from scene import RULES, Scene, mesh_only
from wire import LAST_CHUNK, OK, chunk, equal, exchange, forward, passes, request

UPLOAD = request("POST /open/", "Transfer-Encoding: chunked")
MALFORMED = [
    b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
    b"GET /open/\r\n\r\n",
    b"GET /open/ HTTP/1.1\nHost: server\n\n",
    *(request(version=version) for version in ("0.9", "1.2", "2.0")),
    *(request(start) for start in ("CONNECT server:80", "CONNECT /open/", "Get /open/", "get /open/")),
    *(request(f"GET /open/{path}") for path in (".", "../open/", "%2e%2E/", "%00", "#", "%", "%zz", "a b")),
    *(
        request("POST /open/", *fields) + LAST_CHUNK
        for fields in (
            ["host: other"],
            ["Content-Length: 5", "Transfer-Encoding: chunked"],
            ["Transfer-Encoding: chunked", "Content-Length: 5"],
            ["Transfer-Encoding:", "Content-Length: 5"],
            ["Content-Length: 5", "Content-Length: 0"],
            ["Content-Length: +5"],
            [f"Content-Length: {2**64 + 5}"],
            ["Transfer-Encoding: gzip, chunked"],
            ["Transfer-Encoding: identity"],
            ["Transfer-Encoding: chunked", "Transfer-Encoding: chunked"],
            ["Transfer-Encoding : chunked"],
            ["Mesh-Caller : default/admin"],
            ["Name: a\rMesh-Caller: default/admin"],
            ["Name: a\nMesh-Caller: default/admin"],
            ["Name: a\0b"],
        )
    ),
]


@contextlib.contextmanager
def about(message: bytes) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        error.add_note(f"for the {len(message)} bytes {message[:160]!r}")
        raise


def refused(scene: Scene, message: bytes, status: int) -> bytes:
    """Expects this status and a close. Returns what the program has received."""
    with about(message):
        client, program = scene.pair()
        client.offer(message)
        equal(client.status(), status)
        equal(client.rest()[0], b"")
        client.close()
        return program.rest()[0]


def padded(head: bytes, size: int) -> bytes:
    return (head[:-2] + b"Padding: ").ljust(size - 4, b"a") + b"\r\n\r\n"


@mesh_only
def check_400(scene: Scene) -> None:
    for message in MALFORMED:
        equal(refused(scene, message, 400), b"")
    for body in (b"z\r\n", b"1\r\nab\r\n", b"1\na\n", b"1;a\nb\r\na\r\n", b"1" * 17 + b"\r\n"):
        assert b"\r\n" + LAST_CHUNK not in refused(scene, UPLOAD + body + LAST_CHUNK, 400)


@mesh_only
def check_403(scene: Scene) -> None:
    inner = request()
    for message in (
        request("GET /secret"),
        request("DELETE /read-only"),
        request("GET /read-only/"),
        request("GET /secret", "Connection: Upgrade", "Upgrade: websocket"),
        request("POST /secret", "Expect: 100-continue", "Content-Length: 4"),
        request("POST /secret", f"Content-Length: {len(inner)}") + inner,
        request("POST /secret", "Content-Length: 500000") + bytes(500_000),
    ):
        with about(message):
            client, program = scene.pair()
            client.send(message)
            equal(client.status(), 403)
            client.close()
            equal(program.rest()[0], b"")
    client, _ = scene.pair()
    client.send(request("HEAD /read-only", "Connection: close"))
    equal((client.head().line, client.rest()), ("HTTP/1.1 403 Forbidden", (b"", "clean")))


@mesh_only
def check_pipelined_refusal(scene: Scene) -> None:
    for message, status in ((request("GET /secret"), 403), (b"?\r\n\r\n", 400)):
        client, program, _ = scene.begin(request() + message)
        passes(program, client, OK)
        equal(client.status(), status)
        client.close()
        equal(program.rest()[0], b"")


@mesh_only
def check_431(scene: Scene) -> None:
    for message in (padded(request(), 65536), request("GET /open/", *["A: b"] * 255)):
        client, program = scene.pair()
        for _ in range(2):
            forward(client, program, message)
            passes(program, client, OK)
    for message in (request("GET /open/", *["A: b"] * 256), b"GET /open/" + b"a" * 70_000, padded(request(), 65537)):
        equal(refused(scene, message, 431), b"")
    for trailers in (b"A: b\r\n" * 257 + b"\r\n", padded(b"\r\n", 70_000)):
        assert b"\r\n" + LAST_CHUNK not in refused(scene, UPLOAD + b"0\r\n" + trailers, 431)


@mesh_only
def check_502(scene: Scene) -> None:
    empty = b"HTTP/1.1 204 No Content\r\n\r\n"
    client, program, _ = scene.begin(request())
    scene.beside(program.send, padded(empty, 1 << 20))
    client.expect(padded(empty, 1 << 20))
    for response in (b"SSH-2.0-server\r\n", b"\0\0\0\4\0\0\0\0\0", b"HTTP/1.1 abc\r\n\r\n", padded(empty, 2**20 + 1)):
        with about(response):
            client, program, _ = scene.begin(request())
            scene.beside(program.offer, response)
            equal(client.head().line, "HTTP/1.1 502 Bad Gateway")
            client.rest()


@mesh_only
def check_caller_header(scene: Scene) -> None:
    forged = [f"{name}: default/admin" for name in ("Mesh-Caller", "mesh-caller", "MESH-CALLER", "Mesh_Caller")]
    for rules in (None, RULES):
        scene.reload(rules)
        client, program = scene.pair()
        for fields in ([], forged, ["Mesh-Caller:"], ["Connection: Mesh-Caller"], *([field] for field in forged)):
            head = forward(client, program, request("POST /open/", "Transfer-Encoding: chunked", *fields))
            equal((head.values("mesh-caller"), head.values("connection")), ([scene.caller], []))
            client.send(chunk(b"a") + "\r\n".join(["0", *forged, "Sum: 1", "", ""]).encode())
            equal(program.chunked_body(), (b"a", [("Sum", "1")]))
            passes(program, client, OK)


@mesh_only
def check_hop_by_hop(scene: Scene) -> None:
    fields = ("Connection: X-Hop, close", "X-Hop: 1", "Keep-Alive: timeout=5", "Proxy-Connection: close")
    _, _, head = scene.begin(request("GET /open/", *fields))
    equal(sorted(name.lower() for name, _ in head.fields), ["connection", "host", "mesh-caller"])
    equal(head.tokens("connection"), {"close"})

    _, program, _ = scene.begin(UPLOAD + b"1;name=value\r\na\r\n" + LAST_CHUNK)
    program.expect(chunk(b"a") + LAST_CHUNK)

    # Without its framing header the body would be another request.
    for name, value in (("content-length", "5"), ("transfer-encoding", "chunked")):
        client, program, head = scene.begin(request("POST /open/", f"Connection: {name}", f"{name}: {value}"))
        equal(head.values(name), [value])
        passes(client, program, LAST_CHUNK)
        passes(program, client, OK)
        exchange(client, program)


@mesh_only
def check_get_with_body_is_last(scene: Scene) -> None:
    for method in ("GET", "HEAD", "DELETE", "OPTIONS", "TRACE", "LIST"):
        message = request(f"{method} /open/", "Connection: keep-alive", "Content-Length: 4") + b"body"
        client, program, head = scene.begin(message + request())
        equal(head.tokens("connection"), {"close"})
        program.expect(b"body")
        program.send(b"HTTP/1.1 204 No Content\r\n\r\n")
        client.expect(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
        program.offer(OK)
        equal(client.rest()[0], b"")
        client.close()
        equal(program.rest()[0], b"")
