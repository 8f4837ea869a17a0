"""`mesh reload` ends exactly the requests that lose their rule."""

from scene import RULES, Scene, mesh_only
from upgrades import SWITCHED, UPGRADE
from wire import CHUNKED, OK, UNTIL_CLOSE, chunk, equal, exchange, forward, passes, request


class Traffic:
    """Requests for one path, in every state."""

    def __init__(self, scene: Scene, path: str) -> None:
        self.get = request(f"GET {path}")
        self.idle, self.waiting, self.events, self.download = (scene.begin(self.get)[:2] for _ in range(4))
        self.tunnel = scene.begin(request(f"GET {path}", *UPGRADE))[:2]
        self.upload = scene.begin(request(f"PUT {path}", "Content-Length: 8"))[:2]
        self.queued = scene.begin(request() + self.get)[:2]
        for (client, program), start in (
            (self.idle, OK),
            (self.events, CHUNKED + chunk(b"data: one\n\n")),
            (self.download, UNTIL_CLOSE),
            (self.tunnel, SWITCHED),
        ):
            passes(program, client, start)
        passes(*self.upload, b"half")
        self.unread = self.download[1].fill(bytes(1 << 16), 1 << 28)

    def expect_continued(self) -> None:
        forward(*self.idle, self.get)
        passes(*self.upload, b"rest")
        passes(*self.tunnel, b"\x81frame")
        self.download[0].expect(bytes(self.unread))
        for client, program in (self.idle, self.waiting, self.upload, self.queued):
            passes(program, client, OK)
        self.queued[1].head()
        passes(self.queued[1], self.queued[0], OK)
        for client, program in (self.events, self.download, self.tunnel):
            passes(program, client, chunk(b"data: two\n\n"))

    def expect_ended(self) -> None:
        # The programs' ends come first, because the cut must not wait for a client that doesn't read.
        for _, program in (self.events, self.tunnel, self.download, self.waiting, self.upload):
            equal(program.rest()[0], b"")
        equal([client.rest()[1] for client, _ in (self.events, self.tunnel, self.download)], ["reset"] * 3)
        exchange(*self.idle)
        self.idle[0].send(self.get)
        passes(self.queued[1], self.queued[0], OK)
        equal([client.status() for client, _ in (self.waiting, self.upload, self.idle, self.queued)], [403] * 4)


def narrow(scene: Scene, earlier: list[str] | None) -> None:
    scene.reload(earlier)
    allowed, withdrawn = Traffic(scene, "/open/a"), Traffic(scene, "/temporary/a")
    scene.reload(RULES)
    withdrawn.expect_ended()
    allowed.expect_continued()


@mesh_only
def check_withdrawn_rule(scene: Scene) -> None:
    """The allowed requests also lose their rule, but a new rule covers them."""
    narrow(scene, ["* /temporary/*", "* /open/a", "GET /open/"])


@mesh_only
def check_first_rules(scene: Scene) -> None:
    narrow(scene, None)


@mesh_only
def check_added_rule(scene: Scene) -> None:
    client, program = scene.pair()
    exchange(client, program)
    scene.reload([*RULES, "GET /new"])
    forward(client, program, request("GET /new"))
    passes(program, client, OK)
    scene.reload(RULES)
