"""The steps of an actor on TCP.

A read is noted as an amount and an end. The amount is `all`, `prefix`, or `some` if timing decides it. The end is
`clean`, `error`, `hang`, or `open` if the step didn't read that far.
"""

import contextlib
import socket
import struct
import time

from board import TIMEOUT, other
from process_steps import ProcessSteps, retry

PERIOD = 251
PATTERN = bytes(range(PERIOD)) * 600
# After a fault a writer has to get its error within this many seconds.
PROMPT = 5


def pattern(offset: int, size: int) -> bytes:
    start = offset % PERIOD
    return PATTERN[start : start + size]


def ending(error: OSError) -> str:
    return "hang" if isinstance(error, TimeoutError) else "error"


class TCPSteps(ProcessSteps):
    listener: socket.socket
    # A failed write takes the connection's error, so that a later read finds only an end.
    has_write_failed = False

    def listen(self, backlog: int) -> None:
        self.listener = self.new_socket(socket.SOCK_STREAM)
        self.listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.listener.bind(("", self.port))
        self.listener.listen(backlog)
        self.listener.settimeout(1)
        self.board.mark("ready")

    def accept(self) -> None:
        for _ in range(3 * TIMEOUT):
            with contextlib.suppress(TimeoutError):
                self.socket = self.listener.accept()[0]
                self.board.mark("met")
                return
            # Waiting for a client that has reported an error and left is no hang.
            if self.is_peer_done() and any("error" in line for line in self.board.lines(other(self.side))):
                raise ConnectionAbortedError
        raise TimeoutError

    def connect(self) -> None:
        self.socket = retry(self.dial)

    def dial(self) -> socket.socket:
        connection = self.new_socket(socket.SOCK_STREAM)
        # A full backlog delays the connection, or its answer, until the kernel repeats a segment.
        connection.settimeout(3 * TIMEOUT)
        connection.connect(self.resolve())
        return connection

    def shut(self) -> None:
        # Timing decides whether the connection still exists, and the next read notes its end.
        with contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_WR)

    def limit_wait(self, seconds: float) -> None:
        self.socket.settimeout(seconds)

    def linger(self) -> None:
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))

    def inline(self, value: int) -> None:
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_OOBINLINE, value)

    def keepalive(self) -> None:
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL):
            self.socket.setsockopt(socket.IPPROTO_TCP, option, 1)

    def write(self, size: int) -> None:
        sent = 0
        try:
            while sent < size:
                sent += self.socket.send(pattern(sent, min(65536, size - sent)))
        except ConnectionError:
            # This isn't noted, since the buffers decide whether a write still succeeds.
            self.has_write_failed = True

    def urgent(self, size: int) -> None:
        self.write(size)
        self.socket.send(b"!", socket.MSG_OOB)
        self.write(size)

    def probe(self, size: int) -> None:
        """Writes to a peer that has left, until the error arrives."""
        try:
            for _ in range(5 * TIMEOUT):
                self.socket.sendall(pattern(0, size))
                time.sleep(0.2)
        except ConnectionError:
            self.note("probe error")
        else:
            self.note("probe hang")

    def await_bytes(self) -> None:
        self.socket.recv(1, socket.MSG_PEEK)

    def take(self, size: int, is_checked: bool = True) -> None:
        self.note("take " + self.receive(self.socket, size, to_end=False, is_checked=is_checked))

    def read(self, size: int, rate: int) -> None:
        seen = self.receive(self.socket, size, rate, has_failed=self.has_write_failed)
        self.note("read " + seen)

    def receive(
        self,
        connection: socket.socket,
        size: int,
        rate: int = 0,
        to_end: bool = True,
        is_checked: bool = True,
        has_failed: bool = False,
    ) -> str:
        count = 0
        end = "open"
        try:
            while to_end or count < size:
                data = connection.recv(16384 if to_end else min(65536, size - count))
                if not data:
                    end = "error" if has_failed else "clean"
                    break
                if count + len(data) > size or (is_checked and data != pattern(count, len(data))):
                    return "corrupt"
                count += len(data)
                if rate:
                    time.sleep(len(data) / rate)
        except OSError as error:
            end = ending(error)
        # Timing decides how much of a long message precedes a reset. A lost segment isn't repeated after a reset,
        # so on a lossy link the same holds for a short message.
        if end == "error" and (size > 3000 or self.setup["is_lossy"]):
            return "some+error"
        return f"{'all' if count == size else 'prefix'}+{end}"

    def serve(self, calls: int, size: int) -> None:
        for _ in range(calls):
            self.accept()
            self.socket.recv(1)
            self.write(size)
            self.close()

    def calls(self, calls: int, together: int, size: int) -> None:
        # Few scripts need this module, and importing it would slow the start of all others.
        from concurrent.futures import ThreadPoolExecutor

        def call(_: int) -> str:
            with retry(self.dial) as connection:
                with contextlib.suppress(ConnectionError):
                    connection.send(b"\0")
                return self.receive(connection, size)

        with ThreadPoolExecutor(together) as pool:
            results = set(pool.map(call, range(calls)))
        self.note("calls " + "/".join(sorted(results)))

    def stream(self, size: int, pause: float) -> None:
        """Writes until a second after the trial's fault, ends the stream, and waits for the reader's confirmation."""
        self.socket.settimeout(0.25)
        sent = 0
        progressed = time.monotonic()
        try:
            while self.seconds_since_fault() < 1:
                with contextlib.suppress(TimeoutError):
                    sent += self.socket.send(pattern(sent, size))
                    progressed = time.monotonic()
                if time.monotonic() - progressed > 5 * TIMEOUT:
                    raise TimeoutError
                time.sleep(pause)
            self.board.append("total", str(sent))
            self.shut()
            self.socket.settimeout(3 * TIMEOUT)
            result = "confirmed" if self.socket.recv(1) else "unconfirmed+clean"
        except OSError as error:
            result = ending(error)
        if result == "error" and self.seconds_since_fault() > PROMPT:
            result = "late+error"
        self.note("stream " + result)

    def follow(self, rate: int) -> None:
        """Reads a stream, at a limited rate until the fault, and confirms it if it is complete."""
        self.socket.settimeout(TIMEOUT)
        count = 0
        started = time.monotonic()
        try:
            while data := self.socket.recv(16384):
                if data != pattern(count, len(data)):
                    self.note("follow corrupt")
                    return
                count += len(data)
                if time.monotonic() - started > 0.5:
                    self.board.mark("flowing")
                if rate and not self.board.has("struck"):
                    time.sleep(len(data) / rate)
        except OSError as error:
            self.note("follow some+" + ending(error))
            return
        if self.board.lines("total") != [str(count)]:
            self.note("follow prefix+clean")
            return
        self.note("follow all+clean")
        self.write(1)

    def seconds_since_fault(self) -> float:
        lines = self.board.lines("struck")
        return time.monotonic() - float(lines[0]) if lines else 0
