"""The setting of the scripted checks: a route whose client and program are both played by the check."""

import select
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from board import wait_for
from lab import Lab
from routes import Route
from wire import OK, TIMEOUT, End, Head, forward, passes, request

RULES = ["* /open/*", "GET /read-only"]


class Scene(Route):
    def __init__(self, lab: Lab, name: str, is_long: bool, protocol: str) -> None:
        super().__init__(lab, name)
        self.is_long = is_long
        # Everything that a check has opened, and that has a method `close`.
        self.ends: list = []
        self.beside = ThreadPoolExecutor().submit
        self.start(self.agent, None if protocol == "tcp" else RULES, protocol)
        self.listen()
        self.await_service()

    def listen(self) -> None:
        self.listener = self.server.make_socket(f"listen {self.port}")
        self.listener.settimeout(TIMEOUT)

    def await_service(self) -> None:
        assert wait_for(self.is_serving, TIMEOUT), "the port doesn't pass requests"
        self.close_ends()

    def is_serving(self) -> bool:
        try:
            client = self.connect()
            self.ends.append(client)
            client.send(request())
            # A refused attempt may have left an empty connection in the backlog.
            while select.select([self.listener, client.socket], [], [], TIMEOUT)[0] == [self.listener]:
                program = self.accept()
                if has_data(program):
                    program.head()
                    passes(program, client, OK)
                    return True
        except ConnectionError:
            pass
        return False

    def accept(self) -> End:
        self.ends.append(End(self.listener.accept()[0]))
        return self.ends[-1]

    def pair(self) -> tuple[End, End]:
        """Returns the client's end and the program's end of a new connection."""
        client = self.connect()
        self.ends.append(client)
        return client, self.accept()

    def begin(self, message: bytes) -> tuple[End, End, Head]:
        """Returns a new connection on which the program has read the head of this request."""
        client, program = self.pair()
        return client, program, forward(client, program, message)

    def close_ends(self) -> None:
        while self.ends:
            self.ends.pop().close()

    def stop(self, is_last: bool = True) -> None:
        self.close_ends()
        self.listener.close()
        super().stop(is_last)


def has_data(end: End) -> bool:
    try:
        return bool(end.reader.peek())
    except ConnectionResetError:
        return False


Check = Callable[[Scene], str | None]


def mesh_only(check: Check) -> Check:
    """Marks a check of what mesh adds. All other checks also have to pass on the direct route."""
    check.is_mesh_only = True
    return check


def peer_only(check: Check) -> Check:
    """Marks a check of retries. A port that a workload publishes itself has no caller's sidecar and no gateway."""
    check.is_peer_only = True
    return check


def long_only(check: Check) -> Check:
    """Marks a check that runs only with `--long`, or by name."""
    check.is_long_only = True
    return check


def destructive(check: Check) -> Check:
    """Marks a check that ends a process, so that the next check needs a new scene."""
    check.is_destructive = True
    return check
