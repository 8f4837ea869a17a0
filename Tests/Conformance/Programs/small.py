"""Small programs for libraries and situations that have no command of their own: `small.py NAME [ARGUMENT]`."""

import ctypes
import os
import socket
import sys
import threading
import time


def zmq_server():
    """Opens a port for each caller and names it, as torch.distributed does."""
    import zmq
    context = zmq.Context()
    front = context.socket(zmq.REP)
    front.bind("tcp://*:7000")
    opened = []
    while front.recv():
        opened.append(socket.create_server(("", 0)))
        front.send_json(opened[-1].getsockname()[1])


def zmq_client():
    import zmq
    front = zmq.Context().socket(zmq.REQ)
    front.connect("tcp://server.mesh:7000")
    reached = 0
    for _ in range(10):
        front.send(b"port")
        with socket.socket() as stream:
            reached += stream.connect_ex(("server.mesh", front.recv_json())) == 0
    print(reached, "of 10")


def zeroconf_server():
    import zeroconf
    service = zeroconf.ServiceInfo("_ipp._tcp.local.", "printer._ipp._tcp.local.", 631, addresses=[bytes([10, 1, 2, 3])])
    zeroconf.Zeroconf().register_service(service)
    time.sleep(1000)


def zeroconf_client():
    import zeroconf
    found = zeroconf.Zeroconf().get_service_info("_ipp._tcp.local.", "printer._ipp._tcp.local.")
    print(found.name if found else "nothing")


def webrtc(role):
    """A data channel. Offer and answer travel by files."""
    import asyncio
    import aiortc

    async def receive(kind):
        while not os.path.exists(kind):
            await asyncio.sleep(0.1)
        with open(kind) as file:
            await peer.setRemoteDescription(aiortc.RTCSessionDescription(file.read(), kind))

    async def send(description):
        await peer.setLocalDescription(description)
        with open("new", "w") as file:
            file.write(peer.localDescription.sdp)
        os.rename("new", description.type)

    async def main():
        nonlocal peer
        peer = aiortc.RTCPeerConnection(aiortc.RTCConfiguration([]))
        if role == "answer":
            peer.on("datachannel", lambda channel: channel.send("hello"))
            await receive("offer")
            await send(await peer.createAnswer())
        else:
            socket.gethostbyname("server.mesh")
            peer.createDataChannel("chat").on("message", lambda text: (print(text, flush=True), os._exit(0)))
            await send(await peer.createOffer())
            await receive("answer")
        await asyncio.sleep(1000)

    peer = None
    asyncio.run(main())


def greet(listener):
    while True:
        with listener.accept()[0] as stream:
            stream.sendall(b"hello\n")


def mptcp():
    """Falls back to TCP where the kernel has no MPTCP, as Go does."""
    try:
        listener = socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_MPTCP)
    except OSError:
        listener = socket.socket()
    listener.bind(("", 7000))
    listener.listen()
    greet(listener)


def both_ways():
    """Dials from the port that it listens on, as libp2p does."""
    listener = socket.create_server(("", 7000), reuse_port=True)
    while not os.path.exists("seen"):
        with socket.socket() as stream:
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            stream.bind(("", 7000))
            try:
                stream.connect(("a.mesh", 7000))
            except OSError:
                pass
            time.sleep(0.5)
    greet(listener)


def sink():
    listener = socket.create_server(("", 7000))
    while True:
        with listener.accept()[0] as stream:
            stream.sendall(b"hello\n")
            stream.recv(1)


def short():
    """Twice as many connections as there are ports, each closed by the caller."""
    for _ in range(400):
        with socket.create_connection(("server.mesh", 7000)) as stream:
            stream.recv(6)
        time.sleep(0.015)
    print("400 connections")


def own_name():
    import http.server
    import urllib.request

    class Page(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\nhello")

    threading.Thread(target=http.server.HTTPServer(("127.0.0.1", 8000), Page).serve_forever).start()
    with open("own", "wb") as file:
        file.write(urllib.request.urlopen("http://server.mesh:8000/").read())


def lock():
    """As vault and Elasticsearch do."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.mlock(ctypes.create_string_buffer(64 << 20), 64 << 20):
        sys.exit(os.strerror(ctypes.get_errno()))
    print("locked")


def share():
    from multiprocessing import shared_memory
    memory = shared_memory.SharedMemory(create=True, size=10)
    memory.close()
    memory.unlink()
    print("done")


def sodium():
    print(ctypes.CDLL("libsodium.so.23").answer())


globals()[sys.argv[1].replace("-", "_")](*sys.argv[2:])
