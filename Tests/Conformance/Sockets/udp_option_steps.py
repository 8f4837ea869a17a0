"""The steps of an actor whose UDP sockets have options, as those of QUIC, DTLS, CoAP and DNS programs do."""

import contextlib
import select
import socket
import struct
import time
from typing import Any

from board import TIMEOUT
from process_steps import ProcessSteps, retry
from socket_options import IP_PKTINFO, UDP_GRO, UDP_SEGMENT
from udp_steps import ANSWER_TIMEOUT

Control = list[tuple[int, int, bytes]]
PACKET_INFO = ((socket.IPPROTO_IP, IP_PKTINFO), (socket.IPPROTO_IPV6, socket.IPV6_PKTINFO))


def receive(source: socket.socket) -> tuple[list[bytes], Control, Any]:
    """Returns the datagrams of one read, their address and device if the socket asks for those, and their sender."""
    data, control, _, sender = source.recvmsg(65536, 256)
    sizes = [struct.unpack("i", value)[0] for *key, value in control if key == [socket.IPPROTO_UDP, UDP_GRO]]
    size = sizes[0] if sizes else len(data)
    datagrams = [data[start : start + size] for start in range(0, len(data), size)]
    return datagrams, [entry for entry in control if entry[:2] in PACKET_INFO][:1], sender


class UDPOptionSteps(ProcessSteps):
    def send_all(self, source: socket.socket, datagrams: list[bytes], control: Control, *address: Any) -> None:
        """Sends datagrams of one size, in one call if the side has the option `segment`."""
        if "segment" in self.options and len(datagrams) > 1:
            size = (socket.IPPROTO_UDP, UDP_SEGMENT, struct.pack("H", len(datagrams[0])))
            source.sendmsg(datagrams, [*control, size], 0, *address)
            return
        for datagram in datagrams:
            source.sendmsg([datagram], control, 0, *address)

    def bound_socket(self) -> socket.socket:
        made = self.new_socket(socket.SOCK_DGRAM)
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, "connected" in self.options)
        made.bind(("", self.port))
        return made

    def echo_with_options(self) -> None:
        """Echoes until the client has its answers, and then closes the port. `train N` is answered by N datagrams."""
        listeners = [self.bound_socket() for _ in range(3 if "reuseport" in self.options else 1)]
        sessions: dict[Any, socket.socket] = {}
        self.board.mark("ready")
        deadline = time.monotonic() + 6 * TIMEOUT
        while not self.board.has("answered") and not self.is_peer_done() and time.monotonic() < deadline:
            for source in select.select([*listeners, *sessions.values()], [], [], 0.1)[0]:
                datagrams, control, sender = receive(source)
                if "connected" in self.options and sender not in sessions:
                    # A DTLS server gives each client a socket that shares the listener's port.
                    sessions[sender] = self.bound_socket()
                    sessions[sender].connect(sender)
                if datagrams[0].startswith(b"train "):
                    datagrams = train(int(datagrams[0].split()[1]))
                self.send_all(sessions.get(sender, source), datagrams, control, sender)
        for each in [*listeners, *sessions.values()]:
            each.close()
        self.board.mark("closed")

    def exchange(self, questions: list[bytes], answers: list[bytes], seconds: float) -> str:
        """Sends datagrams, and waits for the answers from the address that was asked."""
        missing = set(answers)
        deadline = time.monotonic() + seconds
        try:
            self.send_all(self.socket, questions, self.control, *([] if "connected" in self.options else [self.peer]))
            while missing:
                self.socket.settimeout(max(0.001, deadline - time.monotonic()))
                datagrams, self.control, sender = receive(self.socket)
                if sender[:2] != self.peer[:2]:
                    return "answered from another address"
                missing -= set(datagrams)
        except ConnectionRefusedError:
            with contextlib.suppress(OSError):
                self.socket.recvmsg(1, 256, socket.MSG_ERRQUEUE | socket.MSG_DONTWAIT)
            return "refused"
        except PermissionError:
            return "error"
        except TimeoutError:
            return "lost"
        return "answered"

    def ask_with_options(self, clients: int, count: int) -> None:
        """Each client socket sends a question, a train of datagrams, and a question for a train."""
        self.peer = retry(self.resolve)
        results: set[str] = set()
        for number in range(clients):
            self.socket = self.new_socket(socket.SOCK_DGRAM)
            self.control: Control = []
            if "connected" in self.options:
                self.socket.connect(self.peer)
            # Only the very first question may be repeated, while the server's port is being announced.
            for _ in range(20 if number == 0 else 1):
                first = self.exchange([b"hello"], [b"hello"], 0.25 if number == 0 else ANSWER_TIMEOUT)
                if first == "answered":
                    break
                time.sleep(0.25)
            if first != "answered":
                raise TimeoutError if first == "lost" else ConnectionError(first)
            own = [b"own " + datagram[4:] for datagram in train(count)]
            results.add("send " + self.exchange(own, own, ANSWER_TIMEOUT))
            results.add("fetch " + self.exchange([b"train %d" % count], train(count), ANSWER_TIMEOUT))
        self.note(", ".join(sorted(results)))
        self.board.mark("answered")

    def ask_closed_port(self) -> None:
        """Only a socket that is connected, or that asks for errors, learns that nothing listens."""
        self.board.wait("closed", TIMEOUT)
        is_refused = any(self.exchange([b"anybody"], [b"anybody"], 0.5) == "refused" for _ in range(6))
        self.note("closed port " + ("refused" if is_refused else "silent"))


def train(count: int) -> list[bytes]:
    return [b"data%04d" % number + bytes(1192) for number in range(count)]
