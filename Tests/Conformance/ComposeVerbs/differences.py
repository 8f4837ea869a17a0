"""The known differences. No sequence contains them, and docs/guides/compose.md has to list each."""

from collections.abc import Callable
from dataclasses import dataclass

from projects import Command, Service, with_needs


@dataclass
class Situation:
    command: Command
    services: list[Service]
    # The states of each service's containers.
    states: dict[str, list[str]]

    @property
    def created(self) -> set[str]:
        return set(self.states)

    @property
    def running(self) -> set[str]:
        return {name for name, states in self.states.items() if "running" in states}

    @property
    def named(self) -> set[str]:
        return {name.partition("=")[0] for name in self.command.names} or {service.name for service in self.services}

    @property
    def needed(self) -> set[str]:
        return with_needs(list(self.named), self.services)

    @property
    def orphans(self) -> set[str]:
        return self.created - {service.name for service in self.services}


Differences = dict[str, Callable[[Situation], bool]]

# Each key is the start of a row in one of the guide's tables.
OF_PLAIN_VERBS: Differences = {
    "`stop`, `restart` or `rm` of a service that doesn't exist":
        lambda at: at.command.verb in ("stop", "restart", "rm") and not at.named & at.created,
    "`restart` or `start` of a service whose dependency doesn't run or exist":
        lambda at: (at.command.verb == "restart" and bool(at.needed - (at.named & at.created) - at.running))
        or (at.command.verb == "start" and bool(at.needed - at.created)),
    "`stop` or `restart` without a name, beside a service that has left the file":
        lambda at: at.command.verb in ("stop", "restart") and not at.command.names and bool(at.orphans),
}

OF_COMPOSE: Differences = {
    "an anonymous volume of several replicas, or of `run`":
        lambda at: any(service.has_anonymous and at.command.adds_replicas(service.name) for service in at.services),
    "`run` or `scale` replaces a changed service":
        lambda at: (at.command.verb == "scale" or (at.command.verb == "run" and "--no-deps" not in at.command.flags))
        and any(service.has_anonymous and service.name in at.needed & at.created for service in at.services),
    "`start` if a selected service or a dependency was never created":
        lambda at: at.command.verb == "start" and bool(at.created)
        and bool(at.needed - at.created - (set() if at.command.names else {"tests"})),
    "`cp` with a service that was never started, in a domain":
        lambda at: at.command.verb == "cp" and "created" in at.states.get(at.command.names[0], []),
    "`create` or `up --no-start` with more replicas of a service that runs":
        lambda at: (at.command.verb == "create" or "--no-start" in at.command.flags)
        and any(len(states) > 1 for states in at.states.values()),
}

# The sequences contain this one, and the comparison allows for it.
FIRST_REPLICAS = "a running service gets more than one replica for the first time"
