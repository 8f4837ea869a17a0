"""HTTP/2 streams arrive and end as they do without mesh, and don't hold each other up."""

from link import Link, finish, passes
from resources import BLOCK, Memory
from scene import Scene, long_only, mesh_only, peer_only
from wire import equal
from wire2 import (
    CANCEL,
    DATA,
    ENHANCE_YOUR_CALM,
    GRPC,
    INTERNAL_ERROR,
    MAX_STREAMS,
    NO_ERROR,
    OK,
    PADDED,
    PING,
    PRIORITY,
    REFUSED_STREAM,
    WINDOW_UPDATE,
    Stream,
    frame,
    head,
)


def check_messages(scene: Scene) -> None:
    fields = [("cookie", "a=1"), ("x-empty", ""), ("cookie", "b=\xc3\xa9\t2"), ("te", "trailers")]
    sent = head("POST /open/a%2fb//c;d?q={|}\xc3\xa9", *fields)
    interim, trailers = [[(":status", "100")], [(":status", "103"), ("link", "</a>")]], [("sum", "1"), ("sum", "2")]
    client, program = Link(scene).begin(sent, ends=False)
    for response in (*interim, OK + fields[:3]):
        program.send_head(response)
        client.wait(lambda response=response: response in client.heads)
    for data in (b"a", BLOCK):
        passes(client, program, data)
        passes(program, client, data)
    for sender, receiver in ((client, program), (program, client)):
        sender.send_head(trailers, ends=True)
        equal((receiver.end(), receiver.heads[-1]), ("complete", trailers))
    equal([field for field in program.heads[0] if field[0] != "mesh-caller"], sent)


def check_large_headers(scene: Scene) -> None:
    """They need CONTINUATION frames, and pass even in the first request of a connection."""
    link, large = Link(scene), ("a", "b" * 65_000)
    client, program = link.begin(head("POST /open/", large), ends=False)
    program.send_head([*OK, large])
    for sender, receiver in ((client, program), (program, client)):
        sender.send_head([large], ends=True)
        equal((receiver.end(), [large in fields for fields in receiver.heads]), ("complete", [True, True]))
    link.exchange()


def check_responses_without_body(scene: Scene) -> None:
    link = Link(scene)
    for method, response in (
        ("HEAD", [*OK, ("content-length", "1000")]),
        ("GET", [(":status", "304"), ("content-length", "1000")]),
        ("DELETE", [(":status", "204")]),
        ("GET", [(":status", "503")]),
        ("POST", [*OK, GRPC[0], ("grpc-status", "14")]),
    ):
        client, program = link.begin(head(f"{method} /open/"))
        program.send_head(response, ends=True)
        equal((client.end(), client.heads), ("complete", [response]))
    link.exchange()


def check_other_frames(scene: Scene) -> None:
    link = Link(scene)
    client, program = link.begin(head("POST /open/"), ends=False)
    for end in (client, program):
        end.connection.send(frame(0xFA, 0, 0, b"?") + frame(PRIORITY, 0, 99, bytes(5)) + frame(PING, 0, 0, b"12345678"))
        end.wait(lambda end=end: end.connection.pongs == [b"12345678"])
    link.client.send(frame(DATA, PADDED, client.number, b"\3body\0\0\0"))
    client.send(b"", ends=True)
    equal((program.end(), program.body), ("complete", b"body"))
    link.client.go_away(0)
    finish(client, program)


def check_resets(scene: Scene) -> None:
    link = Link(scene)
    for has_started in (False, True):
        for side, code in ((0, CANCEL), (1, CANCEL), (1, INTERNAL_ERROR), (1, ENHANCE_YOUR_CALM)):
            ends = client, program = link.begin(head("POST /open/"), ends=False)
            if has_started:
                program.send_head(OK)
                passes(program, client, b"part")
            ends[side].reset(code)
            equal((ends[1 - side].end(), ends[1 - side].error), ("reset", code))
    link.exchange()


def check_reset_before_headers(scene: Scene) -> None:
    """grpcio does this if a call ends before its headers are written. RFC 9113 forbids it, but gRPC servers don't."""
    link = Link(scene)
    for _ in range(2):
        skipped, idle = (Stream(link.client, next(link.client.numbers)) for _ in range(2))
        idle.reset(CANCEL)
        link.exchange()
        skipped.reset(CANCEL)
    link.exchange()


@long_only
def check_repeated_status(scene: Scene) -> None:
    """grpcio's server may end a call twice at its deadline. The second block still changes the HPACK table."""
    link = Link(scene)
    bystander = link.begin(head())
    for number in range(300):
        client, program = link.begin(head("POST /open/", *GRPC), ends=bool(number % 2))
        for mark in (number, number + 1):
            program.send_head([*OK, GRPC[0], ("grpc-status", "4"), ("mark", str(mark))], ends=True)
            program.reset(NO_ERROR)
        equal((client.outcome(), client.heads[0][-1]), ("grpc 4", ("mark", str(number))))
    finish(*bystander)


@long_only
def check_crossed_resets(scene: Scene) -> None:
    """Frames that were on their way when their stream ended never add up to a connection error."""
    link = Link(scene)
    bystander = link.begin(head())
    for direction in (1, -1) * 250:
        first, second = link.begin(head("POST /open/"), ends=False)[::direction]
        first.reset(CANCEL)
        second.end()
        if direction == 1:
            second.send_head(OK)
        second.send(b"late")
        second.grant(1)
        # A client's late trailers end its connection, as the guide's limits state.
        if direction == 1:
            second.send_head([("sum", "1")], ends=True)
        second.reset(CANCEL)
        client, program = link.begin(head())
        finish(client, program)
        client.reset(CANCEL)
        program.reset(NO_ERROR)
    finish(*bystander)


def check_early_response(scene: Scene) -> None:
    """The program answers, and stops the upload with a reset, which must not overtake the response."""
    link = Link(scene)
    for body in (b"", BLOCK):
        client, program = link.begin(head("POST /open/"), ends=False)
        client.send(bytes(10_000))
        program.send_head([(":status", "413")])
        program.send(body, ends=True)
        program.reset(NO_ERROR)
        equal((client.outcome(), client.body, client.reset_code()), ("413", body, NO_ERROR))
    link.exchange()


def check_close_after_response(scene: Scene) -> None:
    client, program = Link(scene).begin(head())
    program.send_head(OK)
    program.send(BLOCK, ends=True)
    program.connection.go_away(program.number)
    program.connection.end.shut()
    equal((client.outcome(), client.body), ("200", BLOCK))


def check_client_close(scene: Scene) -> None:
    link = Link(scene)
    client, program = link.begin(head("POST /open/"), ends=False)
    passes(client, program, b"part")
    link.client.close()
    assert program.end() != "complete"


@mesh_only
def check_program_close(scene: Scene) -> None:
    link = Link(scene)
    for fields, outcome in (([], "reset"), (GRPC, "grpc 14")):
        for has_started in (False, True):
            client, program = link.begin(head("POST /open/", *fields))
            if has_started:
                program.send_head(OK + fields[:1])
                passes(program, client, bytes(5))
            program.connection.close()
            equal(client.outcome(), outcome)
            assert client.error not in (REFUSED_STREAM, NO_ERROR) or fields, f"the reset has the code {client.error}"
            if not scene.is_peer:
                link.reconnect()
            link.exchange()


@peer_only
def check_goaway(scene: Scene) -> None:
    """The earlier stream continues, and the unprocessed one is repeated on a new connection."""
    link = Link(scene)
    link.exchange()
    earlier = link.begin(head())
    client, program = link.begin(head("POST /open/"), ends=False)
    client.send(BLOCK[:65536], ends=True)
    program.end()
    program.connection.go_away(earlier[1].number)
    again = link.arrival(client)
    equal((again.end(), again.heads, again.body), ("complete", program.heads, BLOCK[:65536]))
    finish(client, again)
    finish(*earlier)
    link.exchange()


@mesh_only
def check_refused_large_request(scene: Scene) -> None:
    """mesh can't repeat it, so the client has to learn that it may."""
    link = Link(scene)
    client, program = link.begin(head("POST /open/"), ends=False)
    passes(client, program, BLOCK[:65537])
    program.reset(REFUSED_STREAM)
    equal(client.reset_code(), REFUSED_STREAM)
    link.exchange()


@mesh_only
def check_program_stream_limit(scene: Scene) -> None:
    """The client learns the limit. If it exceeds the limit all the same, its requests wait for their turn."""
    link = Link(scene, {MAX_STREAMS: 1})
    equal(link.client.settings[MAX_STREAMS], 1)
    link.exchange()
    clients = [link.client.open(head(f"GET /open/{number}")) for number in range(10)]
    for waiting in clients:
        program = link.arrival(waiting)
        equal(max(program.connection.streams), program.number)
        finish(clients[int(dict(program.heads[0])[":path"][-1])], program)


@long_only
def check_1024_streams(scene: Scene) -> None:
    link = Link(scene)
    for _ in range(2):
        for pair in [link.begin(head()) for _ in range(1024)]:
            finish(*pair)


@long_only
def check_stalled_streams(scene: Scene) -> str:
    link, memory = Link(scene), Memory(scene)
    for direction in (1, -1):
        pairs = [link.begin(head("POST /open/"), ends=False) for _ in range(9)]
        for _, program in pairs:
            program.send_head(OK)
        flowing, *stalled = (pair[::direction] for pair in pairs)
        sizes = []
        for sender, receiver in stalled:
            receiver.is_stalled = True
            sizes.append(sender.fill(1 << 25))
            memory.sample()
            passes(*flowing, BLOCK)
        for (sender, receiver), size in zip(stalled, sizes, strict=True):
            receiver.grant(size)
            sender.send(b"", ends=True)
            equal((receiver.end(), len(receiver.body)), ("complete", size))
    return str(memory)


@mesh_only
@long_only
def check_unread_connection(scene: Scene) -> str:
    """The client grants large windows, and then doesn't read its socket."""
    link, memory = Link(scene), Memory(scene)
    client, program = link.begin(head())
    client.grant(1 << 30)
    link.client.send(frame(WINDOW_UPDATE, 0, 0, (1 << 30).to_bytes(4)))
    program.send_head(OK)
    with link.client.changed:
        size = program.fill(1 << 26)
        memory.sample()
        link.reconnect()
        link.exchange()
    program.send(b"", ends=True)
    equal((client.outcome(), len(client.body)), ("200", size))
    return str(memory)
