"""A scripted HTTP/2 client, and a scripted program that takes streams on any number of connections."""

import queue
import select
import socket

from scene import Scene
from wire import TIMEOUT, End, Fields, equal
from wire2 import OK, Connection, Stream, head


class Link:
    def __init__(self, scene: Scene, settings: dict[int, int] | None = None) -> None:
        self.scene = scene
        self.arrivals: queue.Queue[Stream] = queue.Queue()
        self.connections: list[Connection] = []
        self.stopper, stopped = socket.socketpair()
        self.accepting = scene.beside(self.accept_all, stopped, settings)
        scene.ends.append(self)
        self.reconnect()

    def accept_all(self, stopped: socket.socket, settings: dict[int, int] | None) -> None:
        with stopped:
            while self.scene.listener in select.select([self.scene.listener, stopped], [], [])[0]:
                self.connections.append(Connection(End(self.scene.listener.accept()[0]), self.arrivals, settings))

    def reconnect(self) -> None:
        self.client = Connection(self.scene.connect())
        self.connections.append(self.client)

    def arrival(self, sent: Stream) -> Stream:
        try:
            return self.arrivals.get(timeout=TIMEOUT)
        except queue.Empty:
            raise AssertionError(f"the program got no request for {sent}; GOAWAY: {sent.connection.goaway}") from None

    def begin(self, fields: Fields, ends: bool = True) -> tuple[Stream, Stream]:
        """Returns the client's end and the program's end of a new stream."""
        client = self.client.open(fields, ends)
        program = self.arrival(client)
        equal(dict(program.heads[0]).get(":path"), dict(fields)[":path"])
        return client, program

    def exchange(self) -> None:
        """Shows that the connection works, and that no other request has reached the program."""
        finish(*self.begin(head("GET /open/next")))

    def close(self) -> None:
        self.stopper.close()
        self.accepting.result()
        for connection in self.connections:
            connection.close()


def finish(client: Stream, program: Stream) -> None:
    program.send_head(OK, ends=True)
    equal(client.outcome(), "200")


def passes(sender: Stream, receiver: Stream, data: bytes) -> None:
    expected = receiver.body + data
    sender.send(data)
    receiver.wait(lambda: receiver.body == expected)
