"""The list of events. Each gets a new domain, and a project that isn't applied yet."""

import dataclasses
from collections.abc import Callable, Sequence

from domain import Domain
from project import Project

Body = Callable[[Project], None]


@dataclasses.dataclass
class Event:
    body: Body
    hosts: str
    programs: Sequence[str]
    # Changes the hosts before they boot.
    prepare: Callable[[Domain], None] | None
    needs: str | None


EVENTS: dict[str, Event] = {}


def event(
    hosts: str = "abc",
    programs: Sequence[str] = ("sqlite-wal",),
    prepare: Callable[[Domain], None] | None = None,
    needs: str | None = None,
) -> Callable[[Body], Body]:
    def register(body: Body) -> Body:
        EVENTS[body.__name__.replace("_", "-")] = Event(body, hosts, programs, prepare, needs)
        return body

    return register
