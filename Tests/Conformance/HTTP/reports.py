"""The server's metrics and records."""

import contextlib
import re
from collections import Counter
from collections.abc import Iterator

from board import wait_for
from routes import Route
from wire import TIMEOUT, equal


def counts(route: Route) -> Counter:
    found = Counter()
    for text, value in re.findall(r"(?m)^mesh_http_requests_total{(.*)} (\S+)$", route.lab.mesh("a", "metrics")):
        labels = dict(re.findall(r'(\w+)="([^"]*)"', text))
        # Late counts of other checks have the rule for /open/.
        if (labels["peer"], labels["port"]) == (route.caller, str(route.port)) and labels["rule"] != "* /open/*":
            found[labels["rule"], labels["status"]] += float(value)
    return found


@contextlib.contextmanager
def counted(route: Route, expected: dict[tuple[str, str], int]) -> Iterator[None]:
    """Expects exactly these further requests, by rule and status."""
    before = counts(route)
    yield
    wait_for(lambda: counts(route) - before >= Counter(expected), TIMEOUT)
    equal(dict(counts(route) - before), expected)


def expect_record(route: Route, start: str) -> None:
    """The record must not have the query, which is `hush`."""

    def why() -> str:
        return route.lab.mesh("a", "why", route.server.name)

    assert wait_for(lambda: start in why(), TIMEOUT) and route.caller in why() and "hush" not in why(), why()
