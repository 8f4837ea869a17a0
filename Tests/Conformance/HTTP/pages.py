"""Requests the same targets from a real server, directly and behind rules, and compares the answers."""

import contextlib
import json
import re
from collections import Counter
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from board import wait_for
from lab import COMMAND_TIMEOUT, Lab
from routes import Route, http_processes
from servers import SERVERS
from spellings import BY_POLICY, DENIED, DENY_RULES, RULES, Site
from wire import equal, request
from wire2 import Connection, head


class Answer(NamedTuple):
    status: int | None
    pages: tuple[str, ...]


def write_site(directory: Path, site: Site) -> None:
    for page in (*site.allowed, *site.denied):
        file = directory / page[1:]
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"[page {page}]")


def fetch_through_body(route: Route, method: str) -> Answer:
    """A server that ignores the body would read it as a second request."""
    body = request(f"GET {DENIED[0]}", "Connection: close")
    return answer_to(route, request(f"{method} /caf%C3%A9/menu.txt", f"Content-Length: {len(body)}") + body)


def answer_to(route: Route, message: bytes) -> Answer:
    try:
        with contextlib.closing(route.connect()) as client:
            client.send(message)
            text = client.rest()[0].decode(errors="replace")
    except OSError as error:
        error.add_note(f"for {message!r}")
        raise
    status = re.match(r"HTTP/1\.[01] (\d{3})", text)
    return Answer(int(status[1]) if status else None, pages_in(text))


def pages_in(text: str) -> tuple[str, ...]:
    return tuple(re.findall(r"\[page (.*?)]", text))


def is_malformed(target: str) -> bool:
    """HTTP/2 may refuse such a path with a reset."""
    return bool(re.search("[\0- \x7f\ufffd]", target.encode("latin-1").decode(errors="replace")))


class Survey:
    def __init__(self, lab: Lab, server: str, site: Site, targets: list[str]) -> None:
        self.lab = lab
        self.server = server
        self.targets = targets
        self.direct: dict[str, Answer] = {}
        self.site = site
        self.is_http2 = server == "nginx_h2"
        self.connection: Connection | None = None
        write_site(lab.directory / "site", site)

    def leaks(self, answer: Answer) -> bool:
        return any(page in self.site.denied for page in answer.pages)

    def fetch(self, route: Route, target: str, method: str = "GET") -> Answer:
        if not self.is_http2:
            return answer_to(route, request(f"{method} {target}", "Connection: close"))
        self.connection = self.connection or Connection(route.connect())
        stream = self.connection.open(head(f"{method} {target}"))
        status = int(stream.outcome()) if stream.end() == "complete" else None
        # nginx ends a connection after 1,000 requests.
        if not status or len(self.connection.streams) == 500:
            self.disconnect()
        return Answer(status, pages_in(stream.body.decode(errors="replace")))

    def disconnect(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None

    def is_serving(self, route: Route) -> bool:
        assert route.server.process.poll() is None, "the server ended; Scripts/dependencies test-all long installs it"
        with contextlib.suppress(OSError):
            return self.fetch(route, self.site.allowed[0]).status == 200
        return False

    def apply_policy(self, route: Route) -> None:
        file = self.lab.directory / "policy.yaml"
        if not file.exists():
            self.lab.mesh("a", "trust", "policy-key")
        rules = [{"deny": {"to": f"default/{route.server.name}", "requests": DENY_RULES}}]
        file.write_text(json.dumps({"mesh-policy": 1, "unmatched": "configs", "rules": rules}, ensure_ascii=False))
        self.lab.mesh("a", "policy", "apply", str(file))
        for method, target in (("GET", "/secret.txt"), ("HEAD", "/SECRET.txt/"), ("PUT", "/secret")):
            equal((target, self.fetch(route, target, method).status), (target, 403))

    def check(self, name: str) -> str:
        """The direct route has to come first."""
        route = Route(self.lab, name)
        home = self.lab.directory / name
        self.lab.make_directory(home)
        has_policy = self.site is BY_POLICY and not route.is_direct
        route.start(SERVERS[self.server](home, self.lab.directory / "site", route.port), None if has_policy else RULES)
        try:
            assert wait_for(lambda: self.is_serving(route), COMMAND_TIMEOUT), "the server never answered"
            processes = http_processes()
            if has_policy:
                self.apply_policy(route)
            for page in self.site.allowed:
                lower = re.sub("%..", lambda escape: escape[0].lower(), quote(page))
                for target in (quote(page), lower, quote(page, "/+") + "?next=../a%2Fb;c"):
                    equal((target, self.fetch(route, target)), (target, Answer(200, (page,))))
            for method in () if route.is_direct or self.is_http2 else ("GET", "HEAD", "DELETE", "OPTIONS"):
                assert not self.leaks(fetch_through_body(route, method)), f"the body of a {method} was served"
            answers = {target: self.fetch(route, target) for target in self.targets}
            if route.is_direct:
                # Spaces around a target are separators, and mesh forwards only one on each side.
                padded = [target for target in answers if target != target.strip(" ") and not self.is_http2]
                self.direct = answers | {target: self.fetch(route, target.strip(" ")) for target in padded}
            assert http_processes() == processes, "`mesh-sidecar http` crashed"
        finally:
            self.disconnect()
            route.stop()
        return self.judge_direct(answers) if route.is_direct else self.judge_mesh(answers)

    def judge_direct(self, answers: dict[str, Answer]) -> str:
        reached = [target for target, answer in answers.items() if self.leaks(answer)]
        disguised = [target for target in reached if target.startswith("/public/")]
        note = f"{len(reached)} of {len(answers)} targets reach a denied page, {len(disguised)} from below /public/"
        assert len(reached) >= len(answers) / 10 and len(disguised) >= len(answers) / 25, f"only {note}"
        return note

    def judge_mesh(self, answers: dict[str, Answer]) -> str:
        leaks = [target for target, answer in answers.items() if self.leaks(answer)]
        assert not leaks, f"{len(leaks)} targets reach a denied page, such as {sorted(leaks, key=len)[:8]}"
        changed = [
            f"{target!r}: {answer} instead of {self.direct[target]}"
            for target, answer in answers.items()
            if answer.status not in (400, 403) and answer != self.direct[target]
            if not (self.is_http2 and answer.status is None and is_malformed(target))
        ]
        assert not changed, "\n".join([f"{len(changed)} answers differ from the direct ones", *changed[:8]])
        statuses = Counter(answer.status for answer in answers.values())
        return f"0 of {len(answers)} targets reach a denied page; statuses: {dict(statuses.most_common())}"
