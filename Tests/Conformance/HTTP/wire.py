"""One end of a connection, with expectations about the bytes that arrive."""

import contextlib
import select
import socket
import struct
from dataclasses import dataclass

# A wait of this many seconds counts as a hang.
TIMEOUT = 20
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
UNTIL_CLOSE = b"HTTP/1.1 200 OK\r\n\r\n"
LAST_CHUNK = b"0\r\n\r\n"

Fields = list[tuple[str, str]]


def equal(actual: object, expected: object) -> None:
    assert actual == expected, f"expected {expected!r:.300}, got {actual!r:.300}"


def request(start: str = "GET /open/", *fields: str, version: str = "1.1") -> bytes:
    return "\r\n".join([f"{start} HTTP/{version}", "Host: server", *fields, "", ""]).encode("latin-1")


def sized(length: int) -> bytes:
    return b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % length


def chunk(data: bytes) -> bytes:
    return b"%x\r\n%b\r\n" % (len(data), data)


@dataclass
class Head:
    line: str
    fields: Fields

    def values(self, name: str) -> list[str]:
        """Compares names as CGI does, to which `_` and `-` are the same."""
        return [value for key, value in self.fields if key.lower().replace("_", "-") == name]

    def tokens(self, name: str) -> set[str]:
        return {token.strip().lower() for value in self.values(name) for token in value.split(",")}


class End:
    def __init__(self, connected: socket.socket) -> None:
        connected.settimeout(TIMEOUT)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = connected
        self.reader = connected.makefile("rb")
        self.send = connected.sendall

    def offer(self, data: bytes) -> None:
        """Sends to a peer that may close before it has read everything."""
        with contextlib.suppress(ConnectionError):
            self.send(data)

    def fill(self, block: bytes, limit: int) -> int:
        """Repeats a block until the buffers along the path are full, and returns the number of bytes sent."""
        sent = 0
        while sent < limit and select.select([], [self.socket], [], 0.1)[1]:
            sent += self.socket.send(block[sent % len(block) :])
        return sent

    def expect(self, data: bytes) -> None:
        received = self.reader.read(len(data))
        assert received == data, f"expected {len(data)} bytes {data[:200]!r}, got {len(received)}: {received[:200]!r}"

    def line(self) -> str:
        line = self.reader.readline()
        assert line.endswith(b"\r\n"), f"expected a line, got {line[:200]!r}"
        return line[:-2].decode("latin-1")

    def fields(self) -> Fields:
        parts = (line.partition(":") for line in iter(self.line, ""))
        return [(name, value.strip(" \t")) for name, _, value in parts]

    def head(self) -> Head:
        return Head(self.line(), self.fields())

    def chunk(self) -> bytes:
        """Returns nothing for the last chunk, which the trailers follow."""
        data = self.reader.read(int(self.line(), 16))
        if data:
            self.expect(b"\r\n")
        return data

    def chunked_body(self) -> tuple[bytes, Fields]:
        return b"".join(iter(self.chunk, b"")), self.fields()

    def status(self) -> int:
        """Reads a response that has a length."""
        head = self.head()
        length = int(head.values("content-length")[0])
        equal(len(self.reader.read(length)), length)
        return int(head.line.split()[1])

    def rest(self) -> tuple[bytes, str]:
        """Returns the remaining bytes, and whether the end was `clean` or a `reset`."""
        parts = []
        try:
            while part := self.reader.read1(1 << 18):
                parts.append(part)
        except ConnectionResetError:
            return b"".join(parts), "reset"
        return b"".join(parts), "clean"

    def shut(self) -> None:
        self.socket.shutdown(socket.SHUT_WR)

    def reset(self) -> None:
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.close()

    def close(self) -> None:
        self.reader.close()
        self.socket.close()


def passes(sender: End, receiver: End, data: bytes) -> None:
    sender.send(data)
    receiver.expect(data)


def forward(client: End, program: End, message: bytes) -> Head:
    """Sends a request, and returns the head that the program receives."""
    client.send(message)
    head = program.head()
    equal(head.line, message.partition(b"\r\n")[0].decode("latin-1"))
    return head


def exchange(client: End, program: End) -> None:
    """Shows that both ends are between two messages."""
    forward(client, program, request("GET /open/next"))
    passes(program, client, OK)
