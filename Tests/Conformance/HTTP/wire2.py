"""One end of an HTTP/2 connection. It validates nothing that it sends, and a thread reads for it."""

import contextlib
import itertools
import queue
import socket
import struct
import threading
from collections.abc import Callable

import hpack
from wire import TIMEOUT, End, Fields

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, PRIORITY, RESET, SETTINGS, PUSH_PROMISE, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = range(10)
ACK, END_STREAM, END_HEADERS, PADDED, HAS_PRIORITY = 1, 1, 4, 8, 32
MAX_STREAMS, INITIAL_WINDOW = 3, 4
NO_ERROR, INTERNAL_ERROR, REFUSED_STREAM, CANCEL, ENHANCE_YOUR_CALM = 0, 2, 7, 8, 11
FRAME_SIZE, WINDOW_SIZE = 16384, 65535
OK = [(":status", "200")]
GRPC = [("content-type", "application/grpc"), ("te", "trailers")]


def head(start: str = "GET /open/", *fields: tuple[str, str]) -> Fields:
    method, _, path = start.partition(" ")
    return [(":method", method), (":scheme", "http"), (":authority", "server"), (":path", path), *fields]


def frame(kind: int, flags: int, number: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + struct.pack("!BBI", kind, flags, number) + payload


class Stream:
    def __init__(self, connection: "Connection", number: int) -> None:
        self.connection, self.number = connection, number
        self.heads: list[Fields] = []
        self.body = bytearray()
        self.is_complete = False
        self.is_stalled = False
        self.error: int | None = None
        self.credit = 0
        connection.streams[number] = self

    def __repr__(self) -> str:
        return f"stream {self.number} with {self.heads!r:.200}, {len(self.body)} bytes, and the end {self.ending()}"

    def ending(self) -> str | None:
        if self.is_complete:
            return "complete"
        return "reset" if self.error is not None else "closed" if self.connection.is_closed else None

    def wait(self, condition: Callable[[], object]) -> None:
        self.connection.wait(condition, self)

    def end(self) -> str | None:
        self.wait(self.ending)
        return self.ending()

    def reset_code(self) -> int | None:
        self.wait(lambda: self.error is not None)
        return self.error

    def outcome(self) -> str | None:
        """Returns a complete response's status, as `200` or `grpc 7`, and otherwise how the stream has ended."""
        if self.end() != "complete":
            return self.ending()
        fields = dict(itertools.chain(*self.heads))
        return f"grpc {fields['grpc-status']}" if "grpc-status" in fields else fields[":status"]

    def send_head(self, fields: Fields, ends: bool = False) -> None:
        encoded = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in fields]
        block = self.connection.encoder.encode(encoded, huffman=False)
        frames = []
        for start in range(0, len(block) or 1, FRAME_SIZE):
            flags = END_HEADERS * (start + FRAME_SIZE >= len(block)) | END_STREAM * (ends and not start)
            frames.append(frame(CONTINUATION if start else HEADERS, flags, self.number, block[start:][:FRAME_SIZE]))
        self.connection.send(b"".join(frames))

    def room(self) -> int:
        initial = self.connection.settings.get(INITIAL_WINDOW, WINDOW_SIZE)
        return max(0, min(FRAME_SIZE, initial + self.credit, self.connection.credit))

    def send(self, data: bytes, ends: bool = False) -> None:
        rest = memoryview(data)
        while rest:
            with self.connection.changed:
                self.wait(self.room)
                part, rest = rest[: self.room()], rest[self.room() :]
                self.credit -= len(part)
                self.connection.credit -= len(part)
            self.connection.send(frame(DATA, 0, self.number, part))
        if ends:
            self.connection.send(frame(DATA, END_STREAM, self.number))

    def fill(self, limit: int) -> int:
        """Sends until the windows stay closed, and returns the number of bytes sent."""
        sent = 0
        while sent < limit:
            with self.connection.changed:
                size = self.connection.changed.wait_for(self.room, 0.2)
            if not size:
                break
            self.send(bytes(size))
            sent += size
        return sent

    def grant(self, size: int) -> None:
        self.connection.send(frame(WINDOW_UPDATE, 0, self.number, size.to_bytes(4)))

    def reset(self, code: int) -> None:
        self.connection.send(frame(RESET, 0, self.number, code.to_bytes(4)))


class Connection:
    """It is the program's end if it has a queue for new streams."""

    def __init__(self, end: End, arrivals: queue.Queue | None = None, settings: dict[int, int] | None = None) -> None:
        self.end, self.arrivals = end, arrivals
        self.encoder, self.decoder = hpack.Encoder(), hpack.Decoder(1 << 20)
        self.changed, self.sending = threading.Condition(), threading.Lock()
        self.numbers = itertools.count(1, 2)
        self.streams: dict[int, Stream] = {}
        self.settings: dict[int, int] = {}
        self.credit = WINDOW_SIZE
        self.pongs: list[bytes] = []
        self.goaway: int | None = None
        self.is_closed = self.has_settings = False
        self.greeting = frame(SETTINGS, 0, 0, b"".join(struct.pack("!HI", *pair) for pair in (settings or {}).items()))
        end.socket.settimeout(None)
        if not arrivals:
            self.send(PREFACE + self.greeting)
        self.thread = threading.Thread(target=self.read_all, daemon=True)
        self.thread.start()
        if not arrivals:
            self.wait(lambda: self.has_settings or self.is_closed, "the settings")

    def wait(self, condition: Callable[[], object], subject: object) -> None:
        with self.changed:
            self.changed.wait_for(lambda: condition() or self.is_closed, TIMEOUT)
            assert condition(), f"{'a close' if self.is_closed else 'a hang'} at {subject}; GOAWAY: {self.goaway}"

    def send(self, data: bytes) -> None:
        with self.sending:
            self.end.offer(data)

    def open(self, fields: Fields, ends: bool = True) -> Stream:
        stream = Stream(self, next(self.numbers))
        stream.send_head(fields, ends)
        return stream

    def go_away(self, last: int) -> None:
        self.send(frame(GOAWAY, 0, 0, struct.pack("!II", last, NO_ERROR)))

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self.end.socket.shutdown(socket.SHUT_RDWR)
        self.thread.join()
        self.end.close()

    def read(self, size: int) -> bytes:
        if len(data := self.end.reader.read(size)) < size:
            raise ConnectionError
        return data

    def read_frame(self) -> tuple[int, int, int, bytes]:
        size = int.from_bytes(self.read(3))
        assert size <= FRAME_SIZE, f"a frame has {size} bytes"
        kind, flags, number = struct.unpack("!BBI", self.read(6))
        payload = self.read(size)
        if kind in (DATA, HEADERS) and flags & PADDED:
            payload = payload[1 : size - payload[0]]
        if kind in (HEADERS, CONTINUATION) and not flags & END_HEADERS:
            payload += self.read_frame()[3]
        return kind, flags, number, payload[5:] if kind == HEADERS and flags & HAS_PRIORITY else payload

    def read_all(self) -> None:
        with contextlib.suppress(ConnectionError):
            if self.arrivals:
                assert self.read(len(PREFACE)) == PREFACE
                self.send(self.greeting)
            while True:
                received = self.read_frame()
                with self.changed:
                    (self.receive_on_stream if received[2] else self.receive)(*received)
                    self.changed.notify_all()
        with self.changed:
            self.is_closed = True
            self.changed.notify_all()

    def receive(self, kind: int, flags: int, _: int, payload: bytes) -> None:
        if kind == SETTINGS and not flags & ACK:
            self.settings.update(struct.iter_unpack("!HI", payload))
            self.has_settings = True
            self.send(frame(SETTINGS, ACK, 0))
        elif kind == PING and flags & ACK:
            self.pongs.append(payload)
        elif kind == PING:
            self.send(frame(PING, ACK, 0, payload))
        elif kind == GOAWAY:
            self.goaway = int.from_bytes(payload[4:8])
        elif kind == WINDOW_UPDATE:
            self.credit += int.from_bytes(payload)

    def receive_on_stream(self, kind: int, flags: int, number: int, payload: bytes) -> None:
        stream = self.streams.get(number) or Stream(self, number)
        stream.is_complete |= kind in (DATA, HEADERS) and bool(flags & END_STREAM)
        if kind == HEADERS:
            fields = self.decoder.decode(payload, raw=True)
            stream.heads.append([(name.decode("latin-1"), value.decode("latin-1")) for name, value in fields])
            if self.arrivals and len(stream.heads) == 1:
                self.arrivals.put(stream)
        elif kind == DATA and payload:
            stream.body += payload
            self.send(frame(WINDOW_UPDATE, 0, 0, len(payload).to_bytes(4)))
            if not (stream.is_stalled or stream.is_complete):
                stream.grant(len(payload))
        elif kind == RESET and stream.error is None:
            stream.error = int.from_bytes(payload)
        elif kind == WINDOW_UPDATE:
            stream.credit += int.from_bytes(payload)
