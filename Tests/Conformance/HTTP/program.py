"""The server of the generated episodes. It has a limited number of workers, and can pause and restart."""

import contextlib
import select
import socket
import threading
import time
from collections.abc import Callable
from typing import NamedTuple, TypeVar

from scene import Scene
from wire import TIMEOUT, End

T = TypeVar("T")


class Listed(NamedTuple):
    """A difference that docs/guides/http.md lists, with the observation that it causes."""

    reason: str
    seen: object


class Observation(NamedTuple):
    kind: str
    about: str
    seen: object
    listed: Listed | None = None


class Program:
    def __init__(self, scene: Scene) -> None:
        self.scene = scene
        self.threads: list[threading.Thread] = []
        self.sockets: list[socket.socket] = []
        self.stopper: socket.socket | None = None

    def start(self, serve: Callable[[End], None], workers: int = 100) -> None:
        """A worker serves one connection until it ends, as in Apache's prefork."""
        self.serve, self.workers = serve, workers
        self.stopper, stopped = socket.socketpair()
        self.accepting = threading.Thread(target=self.accept_all, args=[stopped], daemon=True)
        self.accepting.start()

    def accept_all(self, stopped: socket.socket) -> None:
        free = threading.Semaphore(self.workers)
        with stopped:
            while True:
                has_worker = free.acquire(timeout=0.005)
                watched = [stopped, self.scene.listener] if has_worker else [stopped]
                if stopped in select.select(watched, [], [], None if has_worker else 0)[0]:
                    return
                if has_worker:
                    self.sockets.append(self.scene.listener.accept()[0])
                    end = End(self.sockets[-1])
                    self.threads.append(threading.Thread(target=self.work, args=[end, free], daemon=True))
                    self.threads[-1].start()

    def work(self, end: End, free: threading.Semaphore) -> None:
        with contextlib.suppress(OSError), contextlib.closing(end):
            self.serve(end)
        free.release()

    def finish(self) -> None:
        """Closes all connections, and accepts no more."""
        if self.stopper:
            self.stopper.close()
            self.accepting.join()
        for connected in self.sockets:
            with contextlib.suppress(OSError):
                connected.shutdown(socket.SHUT_RDWR)
        for thread in self.threads:
            thread.join()
        self.stopper, self.sockets, self.threads = None, [], []
        self.scene.close_ends()

    def restart(self, seconds: float) -> threading.Timer:
        """Closes the port at once, and opens it again after this time."""

        def listen() -> None:
            self.scene.listen()
            self.start(self.serve, self.workers)

        self.finish()
        self.scene.listener.close()
        timer = threading.Timer(seconds, listen)
        timer.start()
        return timer


def persist(attempt: Callable[[], T | None]) -> T:
    """Repeats an attempt that finds no server, as a client with `wait_for_ready` does."""
    deadline = time.monotonic() + TIMEOUT
    while time.monotonic() < deadline:
        with contextlib.suppress(ConnectionError):
            if (result := attempt()) is not None:
                return result
        time.sleep(0.01)
    raise AssertionError("a hang: the restarted program stays unreachable")
