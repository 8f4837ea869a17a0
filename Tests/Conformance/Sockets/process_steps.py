"""The state of an actor, and the steps that concern its process."""

import os
import signal
import socket
import time
from collections.abc import Callable
from typing import Any, TypeVar

import socket_options
from board import TIMEOUT, Board, other, wait_for

Value = TypeVar("Value")


def retry(call: Callable[[], Value]) -> Value:
    """Repeats a call while the server's name or port doesn't exist, as during its start."""
    for _ in range(4 * TIMEOUT):
        try:
            return call()
        except (ConnectionRefusedError, socket.gaierror):
            time.sleep(0.25)
    return call()


class ProcessSteps:
    socket: socket.socket

    def __init__(self, board: Board, side: str, setup: dict[str, Any]) -> None:
        self.board = board
        self.side = side
        self.setup = setup
        self.port: int = setup["port"]
        self.family = socket.AF_INET6 if setup["is_ipv6"] else socket.AF_INET
        self.is_stopping = False
        self.options: list[str] = []

    def use_options(self, *names: str) -> None:
        """Chooses the options of all later sockets."""
        self.options = [name for name in names if name != "v6only" or self.family == socket.AF_INET6]

    def new_socket(self, kind: "socket.SocketKind") -> "socket.socket":
        # Servers in Go and Java listen for IPv4 clients on an IPv6 socket.
        family = socket.AF_INET6 if "dualstack" in self.options else self.family
        return socket_options.make(family, kind, self.options)

    def note(self, text: str) -> None:
        """Records an observation. It must not depend on timing."""
        self.board.append(self.side, text)

    def resolve(self) -> tuple[Any, ...]:
        # The name is passed as bytes, since a string would load the codec for international names.
        return socket.getaddrinfo(self.setup["host"].encode(), self.port, self.family)[0][4]

    def is_peer_done(self) -> bool:
        return self.board.has(f"{other(self.side)}.done")

    def receive_stop(self, *_: object) -> None:
        """The actor is a graceful program: it finishes its script after the stop signal."""
        self.is_stopping = True

    def await_stop(self) -> None:
        if self.setup["is_restarted"] and not wait_for(lambda: self.is_stopping, TIMEOUT):
            self.note("await_stop hang")

    def await_fault(self) -> None:
        self.board.wait("struck", 5 * TIMEOUT)

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def close(self) -> None:
        self.socket.close()

    def exit(self) -> None:
        os._exit(0)

    def kill(self) -> None:
        os.kill(os.getpid(), signal.SIGKILL)

    def stay(self) -> None:
        self.board.mark(f"{self.side}.done")
        wait_for(self.is_peer_done, 5 * TIMEOUT)

    def fork(self) -> None:
        """Leaves the rest of the script to a child."""
        if os.fork() != 0:
            self.socket.close()
            status = os.waitstatus_to_exitcode(os.wait()[1])
            os._exit(0 if status == -signal.SIGKILL else status)
