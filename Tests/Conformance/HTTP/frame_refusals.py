"""mesh's own answers to HTTP/2 requests, as docs/guides/http.md lists them."""

from link import Link, finish, passes
from refusals import about
from reports import counted, expect_record
from resources import Memory
from scene import RULES, Scene, long_only, mesh_only
from wire import Head, equal
from wire2 import (
    CONTINUATION,
    DATA,
    END_HEADERS,
    GRPC,
    HEADERS,
    OK,
    PING,
    PUSH_PROMISE,
    SETTINGS,
    WINDOW_UPDATE,
    frame,
    head,
)

MALFORMED = [
    *(head()[:index] + head()[index + 1 :] for index in (0, 1, 3)),
    [("a", "b"), *head()],
    [(":method", "CONNECT"), (":authority", "server:80")],
    head("CONNECT /open/", (":protocol", "websocket")),
    [(":method", "GET /secret"), *head()[1:]],
    *(head(f"GET {path}") for path in ("", "open/", "/open/ HTTP/1.1", "/open/\r\nA: b", "/open/\0")),
    *(
        head("GET /open/", field)
        for field in (
            *((":path", "/secret"), (":method", "PUT"), (":status", "200"), (":other", "a"), ("", "a")),
            *(("Mesh-Caller", "a/b"), ("mesh-caller ", "a/b"), ("mesh-caller: a/b\r\na", "b")),
            *(("a", "b\r\nmesh-caller: a/b"), ("a", "b\nmesh-caller: a/b"), ("a", "b\0")),
            *(("connection", "mesh-caller"), ("transfer-encoding", "chunked"), ("te", "gzip")),
            *(("content-length", "5"), ("content-length", "-1")),
        )
    ),
]
BROKEN_FRAMES = [
    frame(DATA, 0, 0, b"a"),
    frame(HEADERS, END_HEADERS, 1, b"\xff" * 12),
    frame(HEADERS, END_HEADERS, 2, b"\x82\x86\x84"),
    frame(HEADERS, 0, 1, b"\x82") + frame(PING, 0, 0, bytes(8)),
    frame(HEADERS, 0, 1, b"\x82") + frame(CONTINUATION, 0, 1, b"\x90" * 16384) * 20,
    frame(CONTINUATION, END_HEADERS, 1),
    frame(PUSH_PROMISE, END_HEADERS, 1, b"\0\0\0\2\x82\x86\x84"),
    frame(SETTINGS, 0, 0, b"\0\4\xff\xff\xff\xff"),
    frame(PING, 0, 0, b"a"),
    frame(WINDOW_UPDATE, 0, 0, b"\x7f\xff\xff\xff"),
]


@mesh_only
@long_only
def check_reports(scene: Scene) -> None:
    """It comes before the other refusals, which use up the quota of records."""
    link = Link(scene)
    with counted(scene, {("none", "denied"): 1, ("none", "invalid"): 1, ("GET /read-only", "2xx"): 1}):
        equal([link.client.open(head(f"PUT /{path}")).outcome() for path in ("reported?hush", "..")], ["403", "400"])
        finish(*link.begin(head("GET /read-only")))
    expect_record(scene, "PUT /reported")


@mesh_only
def check_refusals(scene: Scene) -> None:
    link = Link(scene)
    earlier = link.begin(head())
    for fields, *outcomes in (
        (head("POST /secret"), "403", "grpc 7"),
        (head("POST /read-only"), "403", "grpc 7"),
        *((head(f"POST /open/{path}"), "400", "grpc 13") for path in ("../secret", "%2e", "%00", "#", "%zz")),
        (head("get /open/"), "400", "grpc 13"),
        (head("POST /open/", *[("a", "b")] * 257), "431", "grpc 8"),
    ):
        with about(repr(fields).encode()):
            for ends in (True, False):
                equal([link.client.open(fields + more, ends).outcome() for more in ([], GRPC)], outcomes)
    client = link.client.open(head("HEAD /secret"))
    equal((client.outcome(), client.body), ("403", b""))
    link.exchange()
    finish(*earlier)


@mesh_only
@long_only
def check_refused_uploads(scene: Scene) -> None:
    """Discarded bodies return to the connection's window."""
    link = Link(scene)
    for _ in range(1000):
        client = link.client.open(head("POST /secret"), ends=False)
        client.send(bytes(30_000), ends=True)
        equal(client.outcome(), "403")
    link.exchange()


@mesh_only
def check_caller_header(scene: Scene) -> None:
    link = Link(scene)
    forged = [(name, "default/admin") for name in ("mesh-caller", "mesh_caller", "mesh-caller")]
    for rules in (None, RULES):
        scene.reload(rules)
        for fields, kept in (([], [("sum", "1")]), (forged, []), (forged[1:2], []), ([("mesh-caller", "")], [])):
            client, program = link.begin(head("POST /open/", *fields), ends=False)
            client.send_head(forged + kept, ends=True)
            equal(Head("", program.heads[0]).values("mesh-caller"), [scene.caller])
            equal((program.end(), [field for block in program.heads[1:] for field in block]), ("complete", kept))
            finish(client, program)


@mesh_only
def check_withdrawn_rule(scene: Scene) -> None:
    link = Link(scene)
    scene.reload(["* /temporary/*", "* /open/a"])
    allowed, withdrawn = (
        [link.begin(head(f"POST {path}", *fields), ends=False) for fields in ([], GRPC, [], GRPC)]
        for path in ("/open/a", "/temporary/a")
    )
    for client, program in allowed[2:] + withdrawn[2:]:
        program.send_head(OK + GRPC[:1] * (GRPC[0] in program.heads[0]))
        passes(program, client, bytes(5))
    scene.reload(RULES)
    equal([client.outcome() for client, _ in withdrawn], ["403", "grpc 7", "reset", "grpc 7"])
    equal([program.end() for _, program in withdrawn], ["reset"] * 4)
    for pair in allowed:
        passes(*pair, bytes(5))
    finish(*allowed[0])
    link.exchange()


@mesh_only
def check_malformed_requests(scene: Scene) -> None:
    link = Link(scene)
    for fields in MALFORMED:
        with about(repr(fields).encode()):
            link.reconnect()
            client = link.client.open(fields)
            assert client.outcome() in ("400", "reset", "closed"), client
            assert link.arrivals.empty(), "it reached the program"
    for body, trailers in ((b"abc", []), (b"a", []), (b"ab", [(":path", "/secret")]), (b"ab", [("a", "b\r\nc: d")])):
        link.reconnect()
        client, program = link.begin(head("POST /open/", ("content-length", "2")), ends=False)
        client.send(body, ends=not trailers)
        if trailers:
            client.send_head(trailers, ends=True)
        assert program.end() != "complete" and len(program.body) <= 2, (body, trailers)


@mesh_only
def check_broken_frames(scene: Scene) -> None:
    link = Link(scene)
    other = link.begin(head())
    for data in BROKEN_FRAMES:
        link.reconnect()
        link.client.send(data)
        link.client.wait(lambda: link.client.is_closed, data[:40])
    assert link.arrivals.empty()
    finish(*other)


@mesh_only
@long_only
def check_limits(scene: Scene) -> None:
    link = Link(scene)
    finish(*link.begin(head("GET /open/", *[("a", "b")] * 252)))
    memory = Memory(scene)
    # The second block has 11 kB, and decodes to 24 MB.
    for fields in ([("a", "b" * 66_000)], [("a", "b" * 3000)] * 8000):
        equal(link.client.open(head("GET /open/", *fields)).outcome(), "closed")
        memory.sample()
        link.reconnect()
    for _ in range(1024):
        link.begin(head())
    equal(link.client.open(head()).outcome(), "closed")
