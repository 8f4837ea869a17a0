"""A served port that leads to another port of the program is no way around the rules."""

import contextlib

from lab import IPV4
from routes import PORTS, Workload
from scene import Scene, mesh_only
from wire import TIMEOUT, End, request


@mesh_only
def check_own_listener(scene: Scene) -> None:
    """While the program dials its mapped port, the sidecar briefly listens there, where a published port arrives."""
    port = next(PORTS)
    config = {
        "datapath": scene.datapath,
        "serves": ["7080:8080/http"],
        "publish": [f"{port}:7080"],
        "accepts": ["outside/clients=GET /open/*"],
    }
    with contextlib.ExitStack() as stack:
        server = Workload(scene.lab, "a", f"mapped-{port}", scene.agent, config)
        stack.callback(server.stop)
        outsider = Workload(scene.lab, "b", f"outsider-{port}", scene.agent, None)
        stack.callback(outsider.stop)
        listener = stack.enter_context(server.make_socket("listen 8080"))
        listener.settimeout(TIMEOUT)
        # The published port keeps dialling for these clients, because the program has just started.
        for _ in range(50):
            with contextlib.suppress(ConnectionError):
                stack.enter_context(outsider.make_socket(f"connect {IPV4['a']} {port}")).sendall(request("GET /secret"))
        for _ in range(100):
            with server.make_socket(f"connect {server.name}.mesh 7080") as own:
                own.sendall(request())
                with contextlib.closing(End(listener.accept()[0])) as program:
                    program.expect(request())
