"""The paths of `http-ports`. Each ends at the same nginx; all but mesh's `tcp` ports enforce the same rules."""

import itertools
import json

from paths import Path, free_port, nginx_command
from processes import Failure

RULES = ["POST /orders", "GET /", "GET /items/*"]
TARGET = "/items/7"
NUMBERS = itertools.count()
HAPROXY_RULES = """\
  acl caller ssl_c_s_dn(cn) -m str client
  http-request del-header Mesh_Caller
  http-request set-header Mesh-Caller default/%[ssl_c_s_dn(cn)]
  http-request allow if caller { method POST } { path /orders }
  http-request allow if caller { method GET } { path / }
  http-request allow if caller { method GET } { path_beg /items/ }
  http-request deny
"""


def verified(bench, path, has_rules=True, is_http2=False):
    """Waits until the path answers, and checks that its rules are in force."""
    options = ["--http2-prior-knowledge", "--retry", "4", "--retry-all-errors"] if is_http2 else []
    if not is_http2:
        bench.topology.raise_extra(path.name, lambda: path)
    refusal = "403" if has_rules else "200"
    for method, target, expected in (("GET", TARGET, "200"), ("DELETE", TARGET, refusal), ("GET", "/admin", refusal)):
        curl = ["curl", "-sS", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "-X", method, *options]
        status = bench.processes.run(path.at_client(*curl, f"http://{path.host}:{path.web_port}{target}"), 30)
        if status != expected:
            raise Failure(f"{path.name} answers {method} {target} with {status} instead of {expected}")
    return path


def mesh_pair(bench, protocol, encrypted, is_http2=False):
    """With `listen`, two sidecars of one host use an encrypted session, as those of two hosts do."""
    mesh, name = bench.mesh, f"{protocol}-{next(NUMBERS)}"
    caller = f"{name}-client"
    entry = f"{caller}, requests: {json.dumps(RULES)}" if protocol == "http" else caller
    command = nginx_command(mesh.folder, "8080 http2" if is_http2 else 8080, name)
    server = mesh.running(mesh.configuration(
        name, "veth", command, serves=[8080], accepts=[entry], protocol=protocol,
        more=f'listen: ["127.0.0.1:{free_port()}"]\n' if encrypted else ""))
    client = mesh.running(mesh.configuration(caller, "veth", ["sleep", "infinity"], calls=[name]))
    path = Path(name, mesh.enter(client), f"{name}.mesh", None, 8080, server=server, client=client)
    return verified(bench, path, has_rules=protocol == "http", is_http2=is_http2)


def start_haproxies(bench, name, server_port):
    front = free_port()
    bench.topology.haproxy_pair(name, [(front, server_port)], mode="http", rules=HAPROXY_RULES)
    return front


def haproxy_pair(bench):
    port = free_port()
    bench.processes.start("nginx-host", nginx_command(bench.mesh.folder, f"127.0.0.1:{port}", "host"))
    return verified(bench, Path("haproxy", [], "127.0.0.1", None, start_haproxies(bench, "pair", port)))


def chain(bench):
    at_server, _, control = bench.topology.namespace("server")
    bench.processes.start("nginx-chain", at_server + nginx_command(bench.mesh.folder, 8080, "chain"))
    port = free_port()
    bench.topology.forward(control, port, 8080)
    at_client, _, _ = bench.topology.namespace("client")
    # In slirp4netns, 10.0.2.2 is the host's loopback.
    return verified(bench, Path("chain", at_client, "10.0.2.2", None, start_haproxies(bench, "chain", port)))
