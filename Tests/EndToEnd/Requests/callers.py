"""The ways into a port, as curl uses them, and what every way has to show."""

import contextlib
import re
import select
import shlex
import subprocess
from dataclasses import dataclass

from world import TIMEOUT, Host, attempt, expect, until

OUTSIDE = "outside/clients"
FEWER_RULES = ["GET /items/*", "POST /orders", "GET /events/stays"]
RULES = [*FEWER_RULES, "GET /events/ends"]
FORGERIES = [
    "-H 'Mesh-Caller: forged/admin'",
    "-H 'mesh-caller: forged/a' -H 'MESH-CALLER: forged/b' -H 'Mesh_Caller: forged/c'",
    "-H 'Connection: Mesh-Caller'",
    "-H 'Connection: Upgrade' -H 'Upgrade: h2c' -H 'Mesh-Caller: forged/admin'",
    "--http1.0 --no-alpn -H 'Mesh-Caller: forged/admin'",
]
CURL_RESET = 56


@dataclass
class Way:
    name: str
    prefix: str
    url: str
    caller: str = OUTSIDE
    options: str = ""
    site_host: Host | None = None

    def send(self, *requests):
        """Returns the status (0 for none) and body for each `METHOD PATH [OPTION…]`. curl reuses its connection."""
        common = f"-s -m 40 --path-as-is {self.options} -w '<<%{{http_code}}>>'"
        parts = [f"{common} -X {request.replace(' ', ' ' + self.url, 1)}" for request in requests]
        done = attempt(f"{self.prefix} curl {' --next '.join(parts)}")
        answers = [(int(status), body) for body, status in re.findall(r"(.*?)<<(\d+)>>", done.stdout, re.S)]
        expect(len(answers) == len(requests), f"{self.name}: curl didn't run: {done.stderr}")
        return answers

    def status(self, request):
        return self.send(request)[0][0]

    def wait(self):
        until(f"an answer for {self.name}", lambda: self.status("GET /items/7 -m 2") == 200)
        return self

    def expect(self, statuses):
        answers = self.send(*statuses)
        for (request, expected), (status, body) in zip(statuses.items(), answers, strict=True):
            expect(status == expected, f"{self.name}: {request} got {status} instead of {expected}: {body}")
        return [body for _, body in answers]

    def program_start(self):
        return self.expect({"GET /items/7": 200})[0].splitlines()[0]

    def expect_rules(self):
        self.expect({
            "GET /items/7": 200, "DELETE /items/private": 403, "POST /orders?x=1": 200, "POST /orders/private": 403,
            "GET /items/a%20b": 200, "GET /private?token=hush": 403, "GET /items/../private": 400,
            "GET /items/%2e%2e/private": 400, "GET /private -H 'Mesh-Caller: shop/admin'": 403})

    def expect_identity(self):
        requests = [f"GET /items/7 {options}" for options in ("", *FORGERIES)]
        for request, body in zip(requests, self.expect(dict.fromkeys(requests, 200)), strict=True):
            callers = re.findall(r"(?im)^mesh.caller: *(.*)$", body)
            expect(callers == [self.caller] and "forged" not in body, f"{self.name}: {request} arrived as:\n{body}")

    def expect_enforced(self):
        self.wait()
        self.expect_rules()
        self.expect_identity()


class Stream(contextlib.AbstractContextManager):
    def __init__(self, way, path):
        self.way, self.name = way, f"{path} for {way.name}"
        self.earlier_resets = self.resets_at_site() if way.site_host else 0
        self.process = subprocess.Popen(
            shlex.split(f"{way.prefix} curl -sfN {way.options} {way.url}{path}"), bufsize=0,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
        self.expect_events(1)

    def resets_at_site(self):
        return self.way.site_host.run("mesh logs mesh/sites --local -n 100000").count(":8080: read: connection reset")

    def expect_events(self, reads=2):
        """The first read empties the pipe, so the second one needs a new event."""
        for _ in range(reads):
            expect(select.select([self.process.stdout], [], [], TIMEOUT)[0], f"{self.name} is open and silent")
            expect(self.process.stdout.read(65536), f"{self.name} has ended")

    def expect_cut(self):
        until(f"the end of {self.name}", lambda: self.process.poll() is not None)
        code = self.process.returncode
        if self.way.site_host:
            # Caddy 2.6 ends its own response normally after a reset.
            until(f"Caddy to log the reset of {self.name}", lambda: self.resets_at_site() > self.earlier_resets)
        else:
            expect(code == CURL_RESET, f"{self.name} ended with curl's code {code}")

    def __exit__(self, *_):
        self.process.terminate()
        self.process.stdout.close()
        self.process.wait(TIMEOUT)


def expect_withdrawal(ways, apply):
    """`apply` deploys a list of rules. Only the streams of the withdrawn rule end, and the program keeps running."""
    started = ways[0].program_start()
    with contextlib.ExitStack() as stack:
        ending, staying = (
            [stack.enter_context(Stream(way, f"/events/{name}")) for way in ways] for name in ("ends", "stays"))
        stack.callback(apply, RULES)
        apply(FEWER_RULES)
        for stream in ending:
            stream.expect_cut()
            stream.way.expect({"GET /events/ends": 403})
        for stream in staying:
            stream.expect_events()
    for way in ways:
        with Stream(way, "/events/ends"):
            expect(way.program_start() == started, "a change of rules has restarted the program")
