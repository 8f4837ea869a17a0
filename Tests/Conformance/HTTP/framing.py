"""Messages of every shape arrive as they do without mesh."""

from scene import Scene
from wire import CHUNKED, LAST_CHUNK, OK, UNTIL_CLOSE, chunk, equal, exchange, passes, request, sized


def check_events(scene: Scene) -> None:
    """Each byte has to arrive before the program writes the next."""
    for head, frame in ((CHUNKED, chunk), (UNTIL_CLOSE, bytes)):
        client, program, _ = scene.begin(request("GET /open/events", "Accept: text/event-stream"))
        passes(program, client, head[:-2] + b"Content-Type: text/event-stream\r\n\r\n")
        for byte in b"data: one\n\ndata: two\n\n":
            passes(program, client, frame(bytes([byte])))


def check_full_duplex(scene: Scene) -> None:
    client, program, _ = scene.begin(request("POST /open/", "Transfer-Encoding: chunked"))
    passes(program, client, CHUNKED)
    for data in (b"a", b"b", b"c"):
        client.send(chunk(data))
        equal(program.chunk(), data)
        passes(program, client, chunk(data))
    passes(client, program, LAST_CHUNK)
    passes(program, client, LAST_CHUNK)
    exchange(client, program)


def check_trailers(scene: Scene) -> None:
    fields = ("Transfer-Encoding: chunked", "Trailer: Sum", "TE: trailers", "Connection: TE")
    client, program, head = scene.begin(request("POST /open/", *fields))
    equal((head.values("trailer"), head.values("te")), (["Sum"], ["trailers"]))
    client.send(chunk(b"body") + b"0\r\nSum: 1\r\nSum: \xe9\r\n\r\n")
    equal(program.chunked_body(), (b"body", [("Sum", "1"), ("Sum", "\xe9")]))
    passes(program, client, CHUNKED + b"00A;name=value\r\n0123456789\r\n0\r\nsum:  2\r\n\r\n")
    exchange(client, program)


def check_continue(scene: Scene) -> None:
    message = request("PUT /open/", "Expect: 100-continue", "Content-Length: 4")
    client, program, head = scene.begin(message)
    equal(head.values("expect"), ["100-continue"])
    passes(program, client, b"HTTP/1.1 100 Continue\r\n\r\n")
    passes(client, program, b"body")
    passes(program, client, OK)
    exchange(client, program)

    client, program, _ = scene.begin(message)
    passes(program, client, b"HTTP/1.1 417 Expectation Failed\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
    program.close()
    equal(client.rest(), (b"", "clean"))


def check_early_hints(scene: Scene) -> None:
    hints = b"HTTP/1.1 103 Early Hints\r\nLink: </a.css>; rel=preload\r\n\r\n"
    for method, response in (("GET", OK), ("HEAD", sized(2))):
        client, program, _ = scene.begin(request(f"{method} /open/"))
        passes(program, client, hints)
        passes(program, client, hints + response)
        exchange(client, program)


def check_responses_without_body(scene: Scene) -> None:
    for method, response in (
        ("HEAD", sized(1000)),
        ("HEAD", CHUNKED),
        ("HEAD", UNTIL_CLOSE),
        ("GET", sized(0)),
        ("DELETE", b"HTTP/1.1 204 No Content\r\n\r\n"),
        ("GET", b"HTTP/1.1 304 Not Modified\r\nContent-Length: 1000\r\n\r\n"),
        ("GET", b"HTTP/1.1 304 Not Modified\r\nTransfer-Encoding: chunked\r\n\r\n"),
    ):
        client, program, _ = scene.begin(request(f"{method} /open/"))
        passes(program, client, response)
        exchange(client, program)


def check_request_framing(scene: Scene) -> None:
    for method in ("GET", "POST", "DELETE", "PATCH", "OPTIONS", "PROPFIND"):
        client, program, head = scene.begin(request(f"{method} /open/"))
        equal(head.values("content-length") + head.values("transfer-encoding"), [])
        passes(program, client, OK)
        exchange(client, program)

        client, program, head = scene.begin(request(f"{method} /open/", "Content-Length: 4") + b"body")
        equal(head.values("content-length"), ["4"])
        program.expect(b"body")
        program.send(OK)
        equal(client.status(), 200)

        client, program, head = scene.begin(request(f"{method} /open/", "Transfer-Encoding: Chunked"))
        equal(head.tokens("transfer-encoding"), {"chunked"})
        client.send(chunk(b"body") + LAST_CHUNK)
        equal(program.chunked_body(), (b"body", []))
        program.send(OK)
        equal(client.status(), 200)


def check_version_1_0(scene: Scene) -> None:
    client, program, head = scene.begin(request("GET /open/", "Connection: keep-alive", version="1.0"))
    equal(head.tokens("connection"), {"keep-alive"})
    passes(program, client, b"HTTP/1.0 200 OK\r\nConnection: keep-alive\r\nContent-Length: 2\r\n\r\nok")
    exchange(client, program)

    client, program, head = scene.begin(b"GET /open/ HTTP/1.0\r\n\r\n")
    equal(head.values("host"), [])
    passes(program, client, b"HTTP/1.0 200 OK\r\n\r\nbody")
    program.close()
    equal(client.rest(), (b"", "clean"))


def check_target_bytes(scene: Scene) -> None:
    """Browsers and curl leave these bytes unescaped."""
    for target in ('/open/a%2fb//c;d?q={|}^`"<>[]\\%', "/open/?q=\xc3\xa9", "/open/?q=\xe9", "/open/\xc3\xa9"):
        scene.begin(request(f"GET {target}"))


def check_header_bytes(scene: Scene) -> None:
    high = bytes(range(128, 256))
    fields = [("x-LATIN", high.decode("latin-1")), ("Cookie", "a=1"), ("X-Empty", ""), ("Cookie", "b=\xc3\xa9\t2")]
    message = request("GET /open/", *(f"{name}: {value}" for name, value in fields))
    _, _, head = scene.begin(message)
    equal([field for field in head.fields if field[0] != "Mesh-Caller"], [("Host", "server"), *fields])
    for status in (b"200 Tr\xe8s bien", b"200 ", b"200", b"599 Other"):
        client, program, _ = scene.begin(request())
        passes(program, client, b"HTTP/1.1 %b\r\nx-LATIN:%b \r\ncontent-length:  0\r\n\r\n" % (status, high))
        exchange(client, program)


def check_single_bytes(scene: Scene) -> None:
    client, program = scene.pair()
    for byte in request("POST /open/", "Transfer-Encoding: chunked") + chunk(b"body") + LAST_CHUNK:
        client.send(bytes([byte]))
    equal(program.head().line, "POST /open/ HTTP/1.1")
    equal(program.chunked_body(), (b"body", []))
    response = CHUNKED + chunk(b"body") + LAST_CHUNK
    for byte in response:
        program.send(bytes([byte]))
    client.expect(response)
    exchange(client, program)


def check_pipelining(scene: Scene) -> None:
    client, program = scene.pair()
    numbers = range(100, 200)
    client.send(b"".join(request(f"POST /open/{number}", "Content-Length: 3") + b"%d" % number for number in numbers))
    client.shut()
    for number in numbers:
        equal(program.head().line, f"POST /open/{number} HTTP/1.1")
        program.expect(b"%d" % number)
        program.send(sized(3) + b"%d" % number)
    equal(program.rest(), (b"", "clean"))
    program.close()
    equal(client.rest(), (b"".join(sized(3) + b"%d" % number for number in numbers), "clean"))
