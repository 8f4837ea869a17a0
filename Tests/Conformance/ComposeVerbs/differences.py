"""The known differences. No sequence contains them, and docs/guides/compose.md has to list each."""

from collections.abc import Callable
from dataclasses import dataclass

from projects import Command, Service


@dataclass
class Situation:
    command: Command
    services: list[Service]
    # The services that have a container, and those of them that run.
    created: set[str]
    running: set[str]

    @property
    def named(self) -> set[str]:
        return set(self.command.names) or {service.name for service in self.services}

    @property
    def needed(self) -> set[str]:
        found = set(self.named)
        for service in reversed(self.services):
            if service.name in found:
                found |= set(service.needs)
        return found

    @property
    def orphans(self) -> set[str]:
        return self.created - {service.name for service in self.services}


# Each key is the start of a row in the guide's table.
KNOWN: dict[str, Callable[[Situation], bool]] = {
    "`stop`, `restart` or `rm` of a service that doesn't exist":
        lambda at: at.command.verb in ("stop", "restart", "rm") and not at.named & at.created,
    "`restart` or `start` of a service whose dependency doesn't run or exist":
        lambda at: (at.command.verb == "restart" and bool(at.needed - (at.named & at.created) - at.running))
        or (at.command.verb == "start" and bool(at.needed - at.created)),
    "`stop` or `restart` without a name, beside a service that has left the file":
        lambda at: at.command.verb in ("stop", "restart") and not at.command.names and bool(at.orphans),
}


def is_known(situation: Situation) -> bool:
    return any(applies(situation) for applies in KNOWN.values())
