"""Requests the same targets from a real server, directly and behind rules, and compares the answers."""

import contextlib
import re
from collections import Counter
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from board import wait_for
from lab import COMMAND_TIMEOUT, Lab
from routes import Route, http_processes
from servers import SERVERS
from spellings import ALLOWED, DENIED, RULES
from wire import equal, request


class Answer(NamedTuple):
    status: int | None
    pages: tuple[str, ...]

    @property
    def has_denied_page(self) -> bool:
        return any(page in DENIED for page in self.pages)


def write_site(site: Path) -> None:
    for page in (*ALLOWED, *DENIED):
        file = site / page[1:]
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"[page {page}]")


def fetch(route: Route, target: str) -> Answer:
    return answer_to(route, request(f"GET {target}", "Connection: close"))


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
    return Answer(int(status[1]) if status else None, tuple(re.findall(r"\[page (.*?)]", text)))


def is_serving(route: Route) -> bool:
    assert route.server.process.poll() is None, "the server has ended; Scripts/dependencies test-all long installs it"
    with contextlib.suppress(OSError):
        return fetch(route, ALLOWED[0]).status == 200
    return False


class Survey:
    def __init__(self, lab: Lab, server: str, targets: list[str]) -> None:
        self.lab = lab
        self.server = server
        self.targets = targets
        self.direct: dict[str, Answer] = {}
        write_site(lab.directory / "site")

    def check(self, name: str) -> str:
        """The direct route has to come first."""
        route = Route(self.lab, name)
        home = self.lab.directory / name
        self.lab.make_directory(home)
        route.start(SERVERS[self.server](home, self.lab.directory / "site", route.port), RULES)
        try:
            assert wait_for(lambda: is_serving(route), COMMAND_TIMEOUT), "the server never answered"
            processes = http_processes()
            for page in ALLOWED:
                lower = re.sub("%..", lambda escape: escape[0].lower(), quote(page))
                for target in (quote(page), lower, quote(page, "/+") + "?next=../a%2Fb;c"):
                    equal((target, fetch(route, target)), (target, Answer(200, (page,))))
            for method in () if route.is_direct else ("GET", "HEAD", "DELETE", "OPTIONS"):
                assert not fetch_through_body(route, method).has_denied_page, f"the body of a {method} was served"
            answers = {target: fetch(route, target) for target in self.targets}
            if route.is_direct:
                # Spaces around a target are separators, and mesh forwards only one on each side.
                padded = [target for target in answers if target != target.strip(" ")]
                self.direct = answers | {target: fetch(route, target.strip(" ")) for target in padded}
            assert http_processes() == processes, "`mesh-sidecar http` crashed"
        finally:
            route.stop()
        return self.judge_direct(answers) if route.is_direct else self.judge_mesh(answers)

    def judge_direct(self, answers: dict[str, Answer]) -> str:
        reached = [target for target, answer in answers.items() if answer.has_denied_page]
        disguised = [target for target in reached if target.startswith("/public/")]
        note = f"{len(reached)} of {len(answers)} targets reach a denied page, {len(disguised)} from below /public/"
        assert len(reached) >= len(answers) / 10 and len(disguised) >= len(answers) / 25, f"only {note}"
        return note

    def judge_mesh(self, answers: dict[str, Answer]) -> str:
        leaks = [target for target, answer in answers.items() if answer.has_denied_page]
        assert not leaks, f"{len(leaks)} targets reach a denied page, such as {sorted(leaks, key=len)[:8]}"
        changed = [
            f"{target!r}: {answer} instead of {self.direct[target]}"
            for target, answer in answers.items()
            if answer.status not in (400, 403) and answer != self.direct[target]
        ]
        assert not changed, "\n".join([f"{len(changed)} answers differ from the direct ones", *changed[:8]])
        statuses = Counter(answer.status for answer in answers.values())
        return f"0 of {len(answers)} targets reach a denied page; statuses: {dict(statuses.most_common())}"
