"""Rules hold through changes of a workload, and through the death of its sidecar."""

import json
import os
import signal
from pathlib import Path

from callers import Stream
from domain import config, peer
from world import Failure, attempt, expect, until


def change_to_http(domain):
    way = peer(domain.other, "plain")
    with domain.workload("plain", serves=[8080], accepts=["client"]):
        body = way.wait().expect({"DELETE /anything": 200})[0]
        expect("mesh-caller" not in body.lower(), f"a tcp port has changed the request:\n{body}")
        started = way.program_start()
        with Stream(way, "/events/unlisted") as stream:
            domain.apply(config("plain"))
            until("the end of the uninspected connection", lambda: stream.process.poll() is not None)
        way.expect_enforced()
        expect(way.program_start() != started, "the program hasn't restarted")


def change_commands(domain):
    way = peer(domain.other, "changing")
    with domain.workload("changing"):
        domain.other.run("mesh restart shop/changing")
        way.expect_enforced()
        domain.apply(config("changing", accepts=["client"]))
        way.expect({"DELETE /anything": 200})
        domain.other.run("mesh rollback shop/changing")
        way.expect_enforced()
        domain.apply(config("changing", hosts=["!h2"]))
        way.expect_enforced()


def sidecar_process(host, workload, role):
    """The process of the workload whose first argument is `role`."""
    launcher = json.loads(host.run(f"mesh status {workload} --local --json"))["instances"][0]["launcher_pid"]
    family = [str(launcher)]
    for process in family:
        arguments = Path(f"/proc/{process}/cmdline").read_text().split("\0")
        if arguments[0].endswith("mesh-sidecar") and arguments[1] == role:
            return int(process)
        family += attempt(f"pgrep -P {process}").stdout.split()
    raise Failure(f"{workload} has no process `mesh-sidecar {role}`")


def expect_recovery(domain, role):
    def is_refused_again(way):
        status = way.status("DELETE /items/private -m 2")
        expect(status != 200, f"{way.name}: the rules were open during the restart")
        return status == 403

    first = domain.ways[0]
    started = first.program_start()
    with Stream(first, "/events/stays") as stream:
        os.kill(sidecar_process(domain.home, "shop/api", role), signal.SIGKILL)
        for way in reversed(domain.ways):
            until(f"a refusal for {way.name}", lambda way=way: is_refused_again(way))
            way.expect_enforced()
        stream.expect_cut()
    expect(first.program_start() == started, "the program has restarted")


def change_killed_parser(domain):
    expect_recovery(domain, "http")
    restarts = [line for line in domain.home.run("mesh metrics").splitlines() if line.startswith("mesh_http_restarts")]
    expect([line.split()[-1] for line in restarts if "shop/api" in line] == ["1"], f"not one restart: {restarts}")


def change_killed_sidecar(domain):
    parser = sidecar_process(domain.home, "shop/api", "http")
    expect_recovery(domain, "")
    until("the former parser's end", lambda: not os.path.exists(f"/proc/{parser}"))


ALL = [change_to_http, change_commands, change_killed_parser, change_killed_sidecar]
