"""HTTP/1 episodes for exchanges.py. The client is Python's http.client."""

import http.client
import itertools
import random
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from program import Listed, Observation, Program, persist
from scene import Scene, has_data
from wire import LAST_CHUNK, OK, TIMEOUT, End, chunk

METHODS = ("GET", "GET", "POST", "PUT", "PATCH", "HEAD", "DELETE", "LIST", "BAN", "VERSION-CONTROL", "X_CUSTOM")
STATUS_LINES = ("HTTP/1.1 {} OK", "HTTP/1.1  {} OK", "HTTP/1.1 {}", "HTTP/1.1 {} ", "HTTP/1.1 {} D\xe9j\xe0 vu")
ODD_FIELDS = (
    *("Access-Control-Allow-Origin : *", "X-File: caf\xe9", "X-Fold: a\r\n b", "X-Empty:", "X(odd): 1", "X-Bell: \a"),
    *("no colon", "Set-Cookie: a=1\r\nSet-Cookie: b=2", "X-Long: " + "a" * 20_000),
)
# Each framing has its headers, and the way in which the body ends.
FRAMINGS = (
    *[("Content-Length: {0}", "sized"), ("Transfer-Encoding: chunked", "chunked")] * 3,
    ("Content-Length: {0}\r\nContent-Length: {0}", "sized"),
    ("content-length:  00{0} ", "sized"),
    ("Content-Length: {0}\r\nTransfer-Encoding: identity", "sized"),
    ("Content-Length: {0}\r\nTransfer-Encoding: Chunked", "chunked"),
    ("Content-Length: {0}\r\nConnection: close", "closed"),
    ("Connection: close", "closed"),
    ("Content-Length: {0}\r\nContent-Length: 1{0}\r\nConnection: close", "ambiguous"),
    ("Connection: close\r\nContent-Length : {0}", "ambiguous"),
)


@dataclass
class Script:
    """A request, the program's response, and the requests that the program has received for it."""

    method: str = "GET"
    body: bytes = b""
    parts: list[bytes] = field(default_factory=lambda: [OK])
    ending: str = "sized"
    pause: float = 0
    received: list[tuple[str, bytes]] = field(default_factory=list)


class Client(http.client.HTTPConnection):
    def __init__(self, scene: Scene) -> None:
        super().__init__("server")
        self.scene = scene

    def connect(self) -> None:
        end = self.scene.connect()
        end.reader.close()
        self.sock = end.socket
        self.sock.settimeout(TIMEOUT)

    def play(self, number: int, script: Script) -> tuple:
        self.request(script.method, f"/open/{number}", script.body or None)
        response = self.getresponse()
        body = response.read()
        if response.status == 502:
            self.close()
            return (502,)
        # mesh adds `Connection: close` if it ends the connection. The next exchange shows whether the client was told.
        fields = [(name, value) for name, value in response.getheaders() if name != "Connection"]
        return response.status, response.reason, fields, body, script.received


def serve(program: Program, scripts: list[Script], workers: int = 100) -> list[End]:
    """Returns the connections that have carried a request."""
    used = []

    def work(end: End) -> None:
        while has_data(end):
            head = end.head()
            method, target, _ = head.line.split()
            script = scripts[int(target.removeprefix("/open/"))]
            script.received.append((method, end.reader.read(int((head.values("content-length") or ["0"])[0]))))
            if end not in used:
                used.append(end)
            for part in script.parts:
                time.sleep(script.pause)
                end.send(part)
            if script.ending in ("closed", "ambiguous"):
                return

    program.start(work, workers)
    return used


def draw_script(draw: random.Random) -> Script:
    method = draw.choice(METHODS)
    status = draw.choice((200, 200, 200, 201, 204, 304, 404, 500, 599, 999))
    content = draw.randbytes(draw.choice((1, 10, 3000, 70_000)))
    framing, ending = draw.choice(FRAMINGS)
    odd = draw.sample(ODD_FIELDS, draw.randrange(3))
    head = "\r\n".join([draw.choice(STATUS_LINES).format(status), framing.format(len(content)), *odd, "", ""])
    if draw.random() < 0.1:
        head = head.replace("\r\n", "\n")
    if draw.random() < 0.1:
        head = "HTTP/1.1 100 Continue\r\n\r\n" + head
    body = chunk(content) + LAST_CHUNK if ending == "chunked" else content
    if method == "HEAD" or status in (204, 304):
        # http.client waits for the last chunk of such a response, and some servers send it.
        body = LAST_CHUNK if ending == "chunked" and method != "HEAD" else b""
    data = head.encode("latin-1") + body
    cuts = [0, *sorted(draw.sample(range(1, len(data)), draw.randrange(3))), len(data)]
    upload = draw.randbytes(draw.choice((0, 0, 5, 40_000))) if method not in ("GET", "HEAD") else b""
    return Script(method, upload, [data[a:b] for a, b in itertools.pairwise(cuts)], ending, draw.choice((0, 0, 0.002)))


def irregular_responses(program: Program, draw: random.Random) -> list[Observation]:
    scripts = [draw_script(draw) for _ in range(draw.randint(1, 12))]
    serve(program, scripts)
    client = Client(program.scene)
    program.scene.ends.append(client)
    found = []
    for number, script in enumerate(scripts):
        listed = Listed("ambiguous framing", (502,)) if script.ending == "ambiguous" else None
        about = f"{script.method} {b''.join(script.parts)[:160]!r}"
        found.append(Observation("responses/1", about, client.play(number, script), listed))
    return found


def few_workers(program: Program, draw: random.Random) -> list[Observation]:
    """More clients than workers call at once, and the program pauses before some responses."""
    workers, clients, each = draw.randint(1, 3), draw.randint(2, 6), draw.randint(1, 3)
    scripts = [Script(draw.choice(("GET", "POST")), pause=draw.choice((0, 0, 0, 0.03))) for _ in range(clients * each)]
    used = serve(program, scripts, workers)

    def call(first: int) -> list[tuple]:
        client = Client(program.scene)
        try:
            return [client.play(number, scripts[number]) for number in range(first, first + each)]
        finally:
            client.close()

    with ThreadPoolExecutor(clients) as pool:
        results = list(itertools.chain(*pool.map(call, range(0, len(scripts), each))))
    return [Observation("workers/1", f"{clients} clients, {workers} workers", (seen, len(used))) for seen in results]


def restart(program: Program, draw: random.Random) -> list[Observation]:
    """The client's first response is the new program's, and no request arrives twice."""
    scripts = [Script(), Script(draw.choice(("GET", "POST")))]
    serve(program, scripts)
    client = Client(program.scene)
    seen = [client.play(0, scripts[0])]
    client.close()

    def attempt() -> tuple:
        try:
            return client.play(1, scripts[1])
        finally:
            client.close()

    timer = program.restart(draw.choice((0, 0.05, 0.2)))
    seen.append(persist(attempt))
    timer.join()
    return [Observation("restart/1", "a restart", each) for each in seen]


HTTP1_EPISODES = ((irregular_responses, 10), (few_workers, 3), (restart, 2))
