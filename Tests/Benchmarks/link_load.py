"""The server and the client of `links`.

    link_load.py serve PORT
    link_load.py measure HOST PORT SECONDS      prints one sample as JSON: milliseconds, and Mbit/s

A request is one byte: `s` for a small answer, `d` for a download without end.
"""

import json
import socket
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from threading import Thread

SMALL_BYTES = 200
SMALL_CLIENTS = 4


def answer(connection: socket.socket) -> None:
    with connection:
        try:
            while request := connection.recv(1):
                while request == b"d":
                    connection.sendall(bytes(1 << 16))
                connection.sendall(bytes(SMALL_BYTES))
        except OSError:
            return


def serve(port: int) -> None:
    listener = socket.create_server(("", port))
    while True:
        Thread(target=answer, args=(listener.accept()[0],), daemon=True).start()


class Client:
    def __init__(self, host: str, port: int, seconds: int):
        self.address, self.seconds = (socket.gethostbyname(host), port), seconds

    def dial(self) -> socket.socket:
        connection = socket.create_connection(self.address, timeout=30)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection

    @staticmethod
    def ask(connection: socket.socket) -> None:
        connection.sendall(b"s")
        left = SMALL_BYTES
        while left:
            if not (count := len(connection.recv(left))):
                raise ConnectionError("the answer has ended early")
            left -= count

    def first_request(self) -> float:
        began = time.monotonic()
        with self.dial() as connection:
            self.ask(connection)
        return (time.monotonic() - began) * 1000

    def download(self, connection: socket.socket) -> float:
        end, count = time.monotonic() + self.seconds, 0
        with connection:
            connection.sendall(b"d")
            while time.monotonic() < end:
                count += len(connection.recv(1 << 20))
        return count * 8 / self.seconds / 1e6

    def small_requests(self, connection: socket.socket) -> list[float]:
        end, times = time.monotonic() + self.seconds, []
        with connection:
            while (began := time.monotonic()) < end:
                self.ask(connection)
                times.append((time.monotonic() - began) * 1000)
        return times

    def together(self, downloads: int, askers: int) -> tuple[float, list[float]]:
        """The downloads' rate, and the times of the small requests. Counting begins once every connection has answered."""
        connections = [self.dial() for _ in range(downloads + askers)]
        with ThreadPoolExecutor(len(connections)) as pool:
            list(pool.map(self.ask, connections))
            rates = pool.map(self.download, connections[:downloads])
            times = pool.map(self.small_requests, connections[downloads:])
            return sum(rates), sorted(time_ for some in times for time_ in some)

    def sample(self) -> dict[str, float]:
        first = statistics.median(self.first_request() for _ in range(7))
        one, times = self.together(1, SMALL_CLIENTS)
        eight, _ = self.together(8, 0)
        return {"first": first, "p50": times[len(times) // 2], "p95": times[len(times) * 95 // 100], "one": one, "eight": eight}


if sys.argv[1] == "serve":
    serve(int(sys.argv[2]))
print(json.dumps(Client(sys.argv[2], int(sys.argv[3]), int(sys.argv[4])).sample()))
