"""The socket options that a script can give to a side. Python's socket module lacks some of their numbers."""

import socket
from collections.abc import Collection

IP_PKTINFO = 8
IP_MTU_DISCOVER = 10
IP_RECVERR = 11
IP_FREEBIND = 15
IP_BIND_ADDRESS_NO_PORT = 24
IPV6_MTU_DISCOVER = 23
IPV6_RECVERR = 25
PMTUDISC_DO = 2
TCP_FASTOPEN_CONNECT = 30
UDP_SEGMENT = 103
UDP_GRO = 104

IP, IPV6, TCP, SOCKET = socket.IPPROTO_IP, socket.IPPROTO_IPV6, socket.IPPROTO_TCP, socket.SOL_SOCKET

# Each option is a list of levels, names and values. An IPv4 socket leaves the level IPV6 out.
VALUES: dict[str, list[tuple[int, int, int]]] = {
    "reuseport": [(SOCKET, socket.SO_REUSEPORT, 1)],
    "small-buffers": [(SOCKET, socket.SO_RCVBUF, 16384), (SOCKET, socket.SO_SNDBUF, 16384)],
    "tos": [(IP, socket.IP_TOS, 0xB8), (IPV6, socket.IPV6_TCLASS, 0xB8)],
    "ttl": [(IP, socket.IP_TTL, 8), (IPV6, socket.IPV6_UNICAST_HOPS, 8)],
    "freebind": [(IP, IP_FREEBIND, 1)],
    "pktinfo": [(IP, IP_PKTINFO, 1), (IPV6, socket.IPV6_RECVPKTINFO, 1)],
    "recverr": [(IP, IP_RECVERR, 1), (IPV6, IPV6_RECVERR, 1)],
    "dont-fragment": [(IP, IP_MTU_DISCOVER, PMTUDISC_DO), (IPV6, IPV6_MTU_DISCOVER, PMTUDISC_DO)],
    "gro": [(socket.IPPROTO_UDP, UDP_GRO, 1)],
    "nodelay": [(TCP, socket.TCP_NODELAY, 1)],
    "cork": [(TCP, socket.TCP_CORK, 1)],
    "maxseg": [(TCP, socket.TCP_MAXSEG, 536)],
    "notsent-lowat": [(TCP, socket.TCP_NOTSENT_LOWAT, 16384)],
    "user-timeout": [(TCP, socket.TCP_USER_TIMEOUT, 60_000)],
    "no-port": [(IP, IP_BIND_ADDRESS_NO_PORT, 1)],
    "defer-accept": [(TCP, socket.TCP_DEFER_ACCEPT, 5)],
    "fastopen": [(TCP, socket.TCP_FASTOPEN, 16)],
    "fastopen-connect": [(TCP, TCP_FASTOPEN_CONNECT, 1)],
}


def make(family: socket.AddressFamily, kind: socket.SocketKind, names: Collection[str]) -> socket.socket:
    """Makes a socket with the named options. The steps handle the names that are no single option."""
    made = socket.socket(family, kind)
    if family == socket.AF_INET6:
        made.setsockopt(IPV6, socket.IPV6_V6ONLY, "v6only" in names)
    if "device" in names:
        devices = [name for _, name in socket.if_nameindex()]
        made.setsockopt(SOCKET, socket.SO_BINDTODEVICE, b"eth0" if "eth0" in devices else b"e0")
    for name in names:
        for level, option, value in VALUES.get(name, []):
            if level != IPV6 or family == socket.AF_INET6:
                made.setsockopt(level, option, value)
    return made
