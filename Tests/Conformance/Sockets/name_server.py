"""The name server of a trial's hosts: `name_server.py ADDRESS`. It prints an empty line once it listens."""

import socket
import struct
import sys
import threading
import time

import zones

SLOW_SECONDS = 3
CODES = {"failing": 2, "missing": 3, "refusing": 5}
TARGET = b"\4mail\7example\3org\0"
TRUNCATED = 0x0200


def record_data(kind: int, number: int) -> bytes | None:
    return {
        zones.TYPES["A"]: bytes([203, 0, 113, 100 + number]),
        zones.TYPES["PTR"]: TARGET,
        zones.TYPES["MX"]: struct.pack("!H", number) + TARGET,
        zones.TYPES["TXT"]: bytes([250]) + bytes([65 + number]) * 250,
        zones.TYPES["SRV"]: struct.pack("!HHH", number, 0, 25) + TARGET,
    }.get(kind)


def respond(query: bytes, is_stream: bool) -> bytes | None:
    labels, end = [], 12
    while query[end]:
        labels.append(query[end + 1 : end + 1 + query[end]].decode().lower())
        end += 1 + query[end]
    kind = struct.unpack_from("!H", query, end + 1)[0]
    behavior = zones.behavior_of(labels)
    if behavior == "silent":
        return None
    if behavior == "slow":
        time.sleep(SLOW_SECONDS)
    flags = 0x8180 | CODES.get(behavior, 0)
    count = 0 if behavior in CODES else 12 if behavior == "truncated" and kind != zones.TYPES["PTR"] else 1
    if behavior == "truncated" and not is_stream:
        flags, count = flags | TRUNCATED, 0
    records = [
        struct.pack("!HHHIH", 0xC00C, kind, 1, 60, len(data)) + data
        for number in range(count)
        if (data := record_data(kind, number))
    ]
    return query[:2] + struct.pack("!HHHHH", flags, 1, len(records), 0, 0) + query[12 : end + 5] + b"".join(records)


def answer_datagram(server: socket.socket, query: bytes, sender: tuple[str, int]) -> None:
    if response := respond(query, is_stream=False):
        server.sendto(response, sender)


def answer_stream(connection: socket.socket) -> None:
    with connection, connection.makefile("rb") as reader:
        while length := reader.read(2):
            if response := respond(reader.read(int.from_bytes(length, "big")), is_stream=True):
                connection.sendall(len(response).to_bytes(2, "big") + response)


def accept_streams(listener: socket.socket) -> None:
    while True:
        threading.Thread(target=answer_stream, args=[listener.accept()[0]]).start()


def main() -> None:
    address = (sys.argv[1], 53)
    server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    # A burst of silent questions must not displace a healthy one here. This is SO_RCVBUFFORCE.
    server.setsockopt(socket.SOL_SOCKET, 33, 8 << 20)
    server.bind(address)
    threading.Thread(target=accept_streams, args=[socket.create_server(address)]).start()
    print(flush=True)
    while True:
        threading.Thread(target=answer_datagram, args=[server, *server.recvfrom(512)]).start()


if __name__ == "__main__":
    main()
