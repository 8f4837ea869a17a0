"""HTTP/2 episodes for exchanges.py. As Go's does, the client opens another connection at the stream limit."""

import queue
import random
import time

from program import Listed, Observation, Program, persist
from wire import TIMEOUT, End, Fields
from wire2 import CANCEL, ENHANCE_YOUR_CALM, GRPC, MAX_STREAMS, OK, PING, Connection, Stream, frame, head


class Session:
    def __init__(self, program: Program, limit: int = 100) -> None:
        self.program, self.limit = program, limit
        self.arrivals: queue.Queue[Stream] = queue.Queue()
        program.start(self.serve)

    def serve(self, end: End) -> None:
        Connection(end, self.arrivals, {MAX_STREAMS: self.limit}).thread.join()

    def connect(self) -> Connection | None:
        """Returns nothing if the connection ends before the server's settings."""
        connection = Connection(self.program.scene.connect())
        if not connection.has_settings:
            return connection.close()
        self.program.scene.ends.append(connection)
        return connection

    def begin(self, connection: Connection, start: str = "POST /open/") -> tuple[Stream, Stream]:
        client = connection.open(head(start, *GRPC[: start.startswith("POST") * 2]))
        try:
            return client, self.arrivals.get(timeout=TIMEOUT)
        except queue.Empty:
            raise AssertionError(f"a hang: the program got no request for {client}") from None


def answer(client: Stream, program: Stream) -> str | None:
    program.send_head([*OK, GRPC[0], ("grpc-status", "0")], ends=True)
    return client.outcome()


def await_response(client: Stream, fields: Fields, body: bytes) -> None:
    client.wait(lambda: client.ending() or (fields in client.heads and client.body == body))


def stream_limit(program: Program, draw: random.Random) -> list[Observation]:
    """All streams stay open until the last one has reached the program."""
    session = Session(program, draw.choice((1, 2, 5, 10)))
    connections, pairs = [session.connect()], []
    for _ in range(draw.randint(1, 3 * session.limit)):
        if len(connections[-1].streams) >= connections[-1].settings[MAX_STREAMS]:
            connections.append(session.connect())
        pairs.append(session.begin(connections[-1]))
    draw.shuffle(pairs)
    return [Observation("limit/2", f"a limit of {session.limit}", (answer(*pair), len(connections))) for pair in pairs]


def irregular_responses(program: Program, draw: random.Random) -> list[Observation]:
    session = Session(program)
    connection, found = session.connect(), []
    for _ in range(draw.randint(1, 8)):
        method = draw.choice(("GET", "LIST", "BAN", "DELETE"))
        client, server = session.begin(connection, f"{method} /open/")
        value = draw.choice(("a", "", "caf\xc3\xa9", "a\tb", "a" * 20_000, "caf\xe9"))
        ending = draw.choice(("headers", "data", "trailers", CANCEL, ENHANCE_YOUR_CALM))
        if draw.random() < 0.2:
            server.send_head([(":status", "103"), ("link", "</a>")])
        fields = [(":status", draw.choice(("200", "404", "503", "599"))), ("x-name", value)]
        server.send_head(fields, ending == "headers")
        is_latin1, body = value == "caf\xe9", draw.randbytes(draw.choice((0, 10, 30_000)))
        if ending != "headers":
            server.send(body, ending == "data")
        if ending == "trailers":
            server.send_head([("sum", "1")], ends=True)
        elif isinstance(ending, int):
            await_response(client, fields, body)
            server.reset(ending)
        outcome = client.outcome()
        seen = outcome if outcome == "502" else (outcome, client.heads, client.body, server.heads[0][:4])
        listed = Listed("a header that isn't UTF-8", "502") if is_latin1 else None
        found.append(Observation("responses/2", f"{method}, {value[:9]!r}, {ending}", seen, listed))
    return found


def pause(program: Program, draw: random.Random) -> list[Observation]:
    """A stopped program answers no ping, so that a client's keepalive can detect it."""
    session = Session(program)
    connection = session.connect()
    client, server = session.begin(connection)
    with server.connection.changed:
        connection.send(frame(PING, 0, 0, b"12345678"))
        time.sleep(draw.choice((0.03, 0.1)))
        early = list(connection.pongs)
    client.wait(lambda: connection.pongs)
    return [Observation("pause/2", "a ping", (early, connection.pongs, answer(client, server)))]


def restart(program: Program, draw: random.Random) -> list[Observation]:
    """A connection counts as ready once it has the server's settings. Its first call then has to succeed."""
    session = Session(program)
    seen = [answer(*session.begin(session.connect()))]
    timer = program.restart(draw.choice((0, 0.05, 0.2)))
    seen.append(answer(*session.begin(persist(session.connect))))
    timer.join()
    return [Observation("restart/2", "a restart", each) for each in seen]


HTTP2_EPISODES = ((stream_limit, 3), (irregular_responses, 5), (pause, 2), (restart, 2))
