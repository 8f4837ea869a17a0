"""grpcio's client calls grpcio's server. The client runs in the test, which relays its connections to the route."""

import contextlib
import queue
import random
import socket
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, wait

import grpc
from board import wait_for
from reports import counted, expect_record
from resources import Memory
from scene import RULES, Scene, destructive, mesh_only
from trial import PYTHON
from wire import TIMEOUT, End, equal

# This deadline is for calls that last as long as their check.
LONG_TIMEOUT = 300


class Server:
    def __init__(self, scene: Scene, *options: str) -> None:
        scene.listener.close()
        self.control = scene.server.spawn([PYTHON, f"{scene.lab.stage}/http/grpc_server.py", str(scene.port), *options])
        scene.ends.append(self)
        equal(self.control.recv(6), b"ready\n")

    def close(self) -> None:
        """Kills the server, unless it is stopping, and waits for its end."""
        self.control.shutdown(socket.SHUT_WR)
        equal(self.control.recv(1), b"")


def relay(source: socket.socket, target: socket.socket) -> None:
    source.settimeout(None)
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 18):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_WR)


class Client:
    """As a peer it has no retries, so that it can't hide a lost call."""

    def __init__(self, scene: Scene) -> None:
        self.scene = scene
        self.connections: list[End] = []
        path = scene.lab.directory / "grpc.socket"
        path.unlink(missing_ok=True)
        self.listener = socket.create_server(str(path), family=socket.AF_UNIX)
        scene.beside(self.accept_all)
        options = {
            "grpc.enable_retries": int(not scene.is_peer),
            "grpc.max_receive_message_length": -1,
            "grpc.use_local_subchannel_pool": 1,
        }
        self.channel = grpc.insecure_channel(f"unix:{path}", list(options.items()))
        scene.ends.append(self)

    def accept_all(self) -> None:
        while True:
            near = self.listener.accept()[0]
            self.connections.append(far := self.scene.connect())
            for pair in ((near, far.socket), (far.socket, near)):
                threading.Thread(target=relay, args=pair, daemon=True).start()

    def start(self, path: str, message: bytes = b"", timeout: float = TIMEOUT, **options):
        return self.channel.unary_unary(path).future(message, timeout, **options)

    def stream(self, path: str, message: bytes = b"", timeout: float = LONG_TIMEOUT):
        return self.channel.unary_stream(path)(message, timeout)

    def talk(self, path: str):
        """Returns an open bidirectional call, and a function that sends one message and expects its echo."""
        messages = queue.Queue()
        call = self.channel.stream_stream(path)(iter(messages.get, None), TIMEOUT)
        call.add_callback(lambda: messages.put(None))

        def say(message: bytes | None) -> None:
            messages.put(message)
            equal(next(call, None), message)

        say(b"first")
        return call, say

    def echo(self, message: bytes = b"hello", **options) -> None:
        assert self.start("/open/Join", message, **options).result() == message

    def expect_tally(self, name: bytes, expected: int) -> None:
        def tally() -> int:
            return int(self.start("/open/Report", name).result())

        assert wait_for(lambda: tally() == expected, TIMEOUT), f"the server has {tally()} {name}, not {expected}"

    def expect_intact(self, after_goaway: bool = False) -> None:
        """A peer keeps its first connection even after the server's GOAWAY."""
        self.echo()
        if self.scene.is_peer or not after_goaway:
            equal(len(self.connections), 1)

    def close(self) -> None:
        self.channel.close()
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()


def connect(scene: Scene, *options: str) -> Client:
    Server(scene, *options)
    return Client(scene)


def expect_codes(calls: list, name: str) -> None:
    others = Counter((call.code().name, call.details()) for call in calls if call.code().name != name)
    assert not others, f"expected {name} for {len(calls)} calls, got {others.most_common(3)}"


def check_kinds(scene: Scene) -> None:
    client = connect(scene)
    messages = [random.Random(size).randbytes(size) for size in (0, 1, 16_379, 16_380, 65_535, 300_000)]
    call, say = client.talk("/open/Echo")
    for message in messages:
        client.echo(message)
        client.echo(message * 2, compression=grpc.Compression.Gzip)
        say(message)
    say(None)
    expect_codes([call], "OK")
    for sent in ([], messages):
        equal(client.channel.stream_unary("/open/Join")(iter(sent), TIMEOUT), b"".join(sent))
    for count in (0, 50):
        equal([part[3] for part in client.stream("/open/Count", b"%d" % count, TIMEOUT)], list(range(count)))
    client.expect_intact()


def check_metadata(scene: Scene) -> None:
    sent = [("a", "1"), ("key-bin", bytes(range(256))), ("a", "2, 3"), ("empty", ""), ("token", "x" * 4000)]
    forged = [("mesh-caller", "default/admin"), ("mesh_caller", "default/admin")]
    call = connect(scene).start("/open/Reflect", metadata=sent + forged, timeout=100)
    assert 100 - TIMEOUT < float(call.result()) < 102, "the deadline has changed"
    expected = sent + forged if scene.is_direct else [("mesh-caller", scene.caller), *sent]
    for metadata in (call.initial_metadata(), call.trailing_metadata()):
        equal([(name.removeprefix("got-"), value) for name, value in metadata], expected)


def check_statuses(scene: Scene) -> None:
    client = connect(scene)
    for code in range(1, 17):
        call = client.start("/open/Fail", b"%d" % code)
        equal((call.code().value[0], call.details()), (code, "café: 100%\n"))
        equal(dict(call.trailing_metadata()), {"details-bin": b"\0\xff"})
    expect_codes([client.start("/open/None")], "UNIMPLEMENTED")
    client.expect_intact()


@mesh_only
def check_reports(scene: Scene) -> None:
    client, rule = connect(scene), "POST /temporary/*"
    scene.reload([*RULES, rule])
    with counted(scene, {(rule, "2xx"): 1, (rule, "4xx"): 11, (rule, "5xx"): 5, ("none", "denied"): 2}):
        expect_codes([client.start("/secret/Sleep", b"0" * size) for size in (1, 1 << 22)], "PERMISSION_DENIED")
        client.start("/temporary/Join").result()
        for code in range(1, 17):
            client.start("/temporary/Fail", b"%d" % code).code()
    expect_record(scene, "POST /secret/Sleep")
    client.expect_tally(b"sleeps", 0)
    client.expect_intact()


@mesh_only
def check_withdrawn_rule(scene: Scene) -> None:
    client = connect(scene)
    scene.reload([*RULES, "POST /temporary/*"])
    _, say = client.talk("/open/Echo")
    calls = [client.talk("/temporary/Echo")[0], client.start("/temporary/Sleep", b"60")]
    streams = [client.stream("/temporary/Watch", b"", TIMEOUT), client.stream("/temporary/Count", b"99999", TIMEOUT)]
    client.expect_tally(b"watches", 1)
    scene.reload(RULES)
    client.expect_tally(b"watches", 0)
    for stream in streams:
        with contextlib.suppress(grpc.RpcError):
            all(True for _ in stream)
    expect_codes(calls + streams, "PERMISSION_DENIED")
    say(b"still open")
    client.expect_intact()


def check_deadlines(scene: Scene) -> None:
    client = connect(scene)
    client.echo()
    for step in (0.001, 0.0001) * 10:
        calls = [client.start("/open/Sleep", b"60", timeout=number * step) for number in range(1, 101)]
        expect_codes(calls, "DEADLINE_EXCEEDED")
        client.expect_intact()


def check_cancellations(scene: Scene) -> str:
    client = connect(scene)
    bystander = client.stream("/open/Watch")
    next(bystander)
    for number in range(50):
        calls = [client.stream("/open/Watch") for _ in range(100)]
        for call in calls:
            if number % 2:
                next(call)
            call.cancel()
        client.expect_intact()
        if number == 5:
            memory = Memory(scene)
    client.expect_tally(b"watches", 1)
    assert bystander.is_active()
    memory.sample()
    return str(memory)


def check_watches(scene: Scene) -> None:
    client = connect(scene)
    watches = [client.stream("/open/Watch", b"%d" % number, 3 * TIMEOUT) for number in range(500)]
    equal([int(next(watch)) for watch in watches], list(range(500)))
    for _ in range(200):
        client.expect_intact()
    client.expect_tally(b"watches", 500)
    client.channel.close()
    Client(scene).expect_tally(b"watches", 0)


def check_few_streams(scene: Scene) -> None:
    """Waiting uploads must not use up the window of those that the server is reading."""
    client, message = connect(scene, "max_concurrent_streams=2"), random.Random(1).randbytes(500_000)
    calls = [client.start("/open/Join", message, 5 * TIMEOUT) for _ in range(100)]
    expect_codes(calls, "OK")
    assert all(call.result() == message for call in calls)
    client.expect_intact()


def check_large_message(scene: Scene) -> str:
    client, memory = connect(scene), Memory(scene)
    echo = scene.beside(client.echo, random.Random(1).randbytes(48 << 20), timeout=5 * TIMEOUT)
    while wait([echo], 0.1).not_done:
        memory.sample()
    echo.result()
    return str(memory)


def check_stalled_reader(scene: Scene) -> str:
    client, memory = connect(scene), Memory(scene)
    stalled = client.stream("/open/Count", b"1000")
    for _ in range(30):
        time.sleep(0.1)
        client.echo(bytes(100_000))
        memory.sample()
    equal([part == number.to_bytes(4) * 16_000 for number, part in enumerate(stalled)], [True] * 1000)
    return str(memory)


def check_connection_age(scene: Scene) -> None:
    """The server sends GOAWAY several times a second, and has to get each call exactly once."""
    client = connect(scene, "max_connection_age_ms=300")
    watch = client.stream("/open/Watch")
    next(watch)

    def call(_: int):
        started = client.start("/open/Sleep", b"0.02")
        started.code()
        return started

    with ThreadPoolExecutor(8) as pool:
        expect_codes(list(pool.map(call, range(1500))), "OK")
    client.expect_tally(b"sleeps", 1500)
    assert watch.is_active() and (not scene.is_direct or len(client.connections) > 5)
    client.expect_intact(after_goaway=True)


def check_graceful_stop(scene: Scene) -> None:
    """A second process shares the port, and takes the new calls."""
    server, client = Server(scene), Client(scene)
    talks = [client.talk("/open/Echo") for _ in range(10)]
    Server(scene)
    server.control.send(b"stop\n")
    for _ in range(20):
        time.sleep(0.05)
        for _, say in talks:
            say(b"stopping")
    client.expect_intact(after_goaway=True)
    for _, say in talks:
        say(None)
    expect_codes([call for call, _ in talks], "OK")
    server.close()
    client.expect_intact(after_goaway=True)


def kill_during_calls(scene: Scene, ends_workload: bool) -> Client:
    server, client = Server(scene), Client(scene)
    calls = [client.talk("/open/Echo")[0], client.start("/open/Sleep", b"60")]
    client.expect_tally(b"sleeps", 1)
    if ends_workload:
        scene.server.control.close()
    server.close()
    expect_codes(calls, "UNAVAILABLE")
    return client


def check_killed_server(scene: Scene) -> None:
    client = kill_during_calls(scene, ends_workload=False)
    Server(scene)
    client.expect_tally(b"sleeps", 0)


@destructive
def check_ended_workload(scene: Scene) -> None:
    kill_during_calls(scene, ends_workload=True)
