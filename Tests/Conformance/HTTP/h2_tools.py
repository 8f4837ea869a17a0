"""curl and h2load call nginx, and HTTP/2 clients call programs that speak only HTTP/1."""

import contextlib
import random
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import servers
from board import wait_for
from scene import Scene, mesh_only, peer_only
from wire import TIMEOUT, equal
from wire2 import GRPC, Connection, head

LARGE = random.Random(1).randbytes(5_000_000)
H2 = "--http2-prior-knowledge"


def fetch(scene: Scene, path: str, *words: str) -> bytes:
    with scene.client.spawn([*words, f"http://{scene.host}:{scene.port}{path}"]) as output:
        return output.makefile("rb").read()


def curl(scene: Scene, path: str, *words: str) -> bytes:
    return fetch(scene, path, "curl", "-sS", f"-m{TIMEOUT}", "-w", " %{http_version} %{http_code} %{exitcode}", *words)


@contextlib.contextmanager
def serving(scene: Scene, server: Callable[[Path, Path, int], list[str]], version: str) -> Iterator[None]:
    scene.listener.close()
    home = Path(tempfile.mkdtemp(dir=scene.lab.directory))
    (home / "open").mkdir()
    for name, content in (("open/small", b"small"), ("open/large", LARGE), ("secret", b"[page]")):
        (home / name).write_bytes(content)
    script = '"$@" & read -r _; kill $!; wait'
    with scene.server.spawn(["sh", "-c", script, "sh", *server(home, home, scene.port)]) as control:
        assert wait_for(lambda: curl(scene, "/open/small", version).startswith(b"small"), TIMEOUT), "no answer"
        yield
        control.send(b"\n")
        control.makefile("rb").read()


def check_curl(scene: Scene) -> None:
    with serving(scene, servers.nginx_h2, H2):
        equal(curl(scene, "/open/large", H2), LARGE + b" 2 200 0")
        equal(curl(scene, "/open/large", H2, "--range", "10-19"), LARGE[10:20] + b" 2 206 0")
        assert b"content-length: 5000000\r\n" in curl(scene, "/open/large", H2, "--head")
        equal(curl(scene, "/open/none", H2)[-7:], b"2 404 0")
        equal(curl(scene, "/secret", H2)[-7:], b"2 200 0" if scene.is_direct else b"2 403 0")


def load(scene: Scene, path: str, count: int, *options: str) -> None:
    output = fetch(scene, path, "h2load", f"-n{count}", f"-N{TIMEOUT}", *options).decode()
    assert f"{count} succeeded" in output and f"{count} 2xx" in output, output[output.find("finished") :][:300]


def check_h2load(scene: Scene) -> None:
    with serving(scene, servers.nginx_h2, H2):
        load(scene, "/open/small", 3600, "-c4", "-m100")
        load(scene, "/open/large", 4, "-m4", "--window-bits=14", "--connection-window-bits=16")


@peer_only
def check_request_limit(scene: Scene) -> None:
    """nginx sends GOAWAY after 1,000 requests. Without mesh, h2load then gives up."""
    with serving(scene, servers.nginx_h2, H2):
        load(scene, "/open/small", 5000, "-m50")


@mesh_only
def check_http1_programs(scene: Scene) -> None:
    for server in (servers.nginx, servers.flask, servers.gunicorn, servers.express):
        with serving(scene, server, "--http1.1"), contextlib.closing(Connection(scene.connect())) as client:
            outcomes = [client.open(fields).outcome() for fields in (head(), head("POST /open/", *GRPC), head())]
            equal((server.__name__, outcomes), (server.__name__, ["502", "grpc 14", "502"]))
            equal(curl(scene, "/open/small"), b"small 1.1 200 0")
