"""The steps of an actor on UDP."""

import contextlib
import os
import socket
import time

from board import TIMEOUT
from process_steps import ProcessSteps, retry

BURST = b"burst"
# A datagram that is sent only once is waited for this many seconds.
ANSWER_TIMEOUT = 4


class UDPSteps(ProcessSteps):
    questions = 0

    def bind(self, is_loopback: bool = False) -> None:
        # Only mesh leads other hosts to a loopback address, so the kernel's run binds all addresses.
        if is_loopback and not self.setup["is_kernel"]:
            self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            self.socket.bind(("127.0.0.1", self.port))
        else:
            self.socket = socket.socket(self.family, socket.SOCK_DGRAM)
            self.socket.bind(("", self.port))
        self.board.mark("bound")
        self.board.mark("ready")

    def aim(self) -> None:
        self.socket = self.connected_socket()

    def connected_socket(self) -> socket.socket:
        result = socket.socket(self.family, socket.SOCK_DGRAM)
        retry(lambda: result.connect(self.resolve()))
        return result

    def echo(self, times: int) -> None:
        """Answers this many questions, or until a burst. A repeated question counts once."""
        seen: set[bytes] = set()
        while len(seen) < times:
            data, sender = self.socket.recvfrom(65536)
            if data.startswith(BURST):
                return
            self.socket.sendto(data, sender)
            seen.add(data or os.urandom(4))
            self.board.mark("met")

    def new_question(self, size: int) -> bytes:
        # The first byte keeps two questions of one byte apart.
        self.questions += 1
        return (bytes([self.questions % 256]) + os.urandom(size))[:size]

    def ask(self, size: int, tries: int) -> None:
        question = self.new_question(size)
        self.socket.settimeout(0.25 if tries > 1 else ANSWER_TIMEOUT)
        for _ in range(tries):
            try:
                self.socket.send(question)
                while self.socket.recv(65536) != question:
                    pass
            except ConnectionError:
                time.sleep(0.25)
            except OSError:
                continue
            else:
                self.note(f"ask {size} answered")
                return
        self.note(f"ask {size} unanswered")

    def burst(self, count: int) -> None:
        for _ in range(count):
            # A server may leave at the first datagram, and timing decides whether a later one is refused.
            with contextlib.suppress(ConnectionRefusedError):
                self.socket.send(BURST)

    def gather(self, count: int) -> None:
        self.socket.settimeout(ANSWER_TIMEOUT)
        with contextlib.suppress(TimeoutError):
            while count:
                if self.socket.recv(65536) == BURST:
                    count -= 1
        self.note("gather some lost" if count else "gather all")

    def send_steadily(self, count: int) -> None:
        """Sends 20 datagrams a second from each of several sockets, until the server's last life is done."""
        senders = [self.connected_socket() for _ in range(count)]
        deadline = time.monotonic() + 6 * TIMEOUT
        while not self.is_peer_done() and time.monotonic() < deadline:
            for number, sender in enumerate(senders):
                with contextlib.suppress(ConnectionError):
                    sender.send(bytes([number]))
                time.sleep(0.05 / count)

    def hear(self, count: int, seconds: float) -> None:
        """Waits for a datagram of each steady sender, which is late after this many seconds."""
        started = time.monotonic()
        heard: set[bytes] = set()
        while len(heard) < count:
            if time.monotonic() - started > seconds + TIMEOUT:
                raise TimeoutError
            heard.add(self.socket.recv(65536))
        self.note("hear in time" if time.monotonic() - started <= seconds else "hear late")

    def await_clients(self) -> None:
        self.board.mark("ready")
        if not self.board.wait("asking", 3 * TIMEOUT):
            raise TimeoutError

    def echo_all(self) -> None:
        self.socket.settimeout(0.1)
        deadline = time.monotonic() + 2 * TIMEOUT
        while not self.is_peer_done() and time.monotonic() < deadline:
            with contextlib.suppress(TimeoutError):
                self.socket.sendto(*self.socket.recvfrom(65536))

    def ask_early(self, count: int) -> None:
        """Asks five times a second from several sockets, until each has an answer from a server that binds later."""
        waiting: list[socket.socket] = []
        deadline = time.monotonic() + 2 * TIMEOUT
        while (count or waiting) and time.monotonic() < deadline:
            # One socket joins in each round, so that each has met another number of refusals at the bind.
            if count:
                waiting.append(self.connected_socket())
                waiting[-1].setblocking(False)
                count -= 1
                self.board.mark("asking")
            waiting = [client for client in waiting if not is_answered(client)]
            if self.board.has("bound"):
                deadline = min(deadline, time.monotonic() + ANSWER_TIMEOUT)
            time.sleep(0.2)
        self.note("ask_early some unanswered" if waiting else "ask_early all answered")


def is_answered(client: socket.socket) -> bool:
    """Takes an answer to an earlier question, or else asks again."""
    with contextlib.suppress(BlockingIOError, ConnectionError):
        return client.recv(65536) == b"early"
    with contextlib.suppress(ConnectionError):
        client.send(b"early")
    return False
