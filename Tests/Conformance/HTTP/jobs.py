"""The jobs of `--brief` and of `--long`. Each job gets its own hosts."""

from collections.abc import Sequence
from dataclasses import dataclass

from cases import DATAPATHS
from routes import DIRECT
from servers import SERVERS

# A job imports only its own modules, because `--brief` runs without grpcio.
MODULES = {
    "streams": ("framing", "upgrades", "refusals", "reloads", "resources", "endings"),
    "mappings": ("mappings",),
    "timeouts": ("timeouts",),
    "frames": ("frames", "frame_refusals"),
    "grpc": ("grpc_calls",),
    "tools": ("h2_tools",),
}
SUBJECTS = (*MODULES, "exchanges", *SERVERS)
ROUTES = tuple(f"{path}-{datapath}" for path in ("same", "publish", "hosts") for datapath in DATAPATHS)


@dataclass(frozen=True)
class Job:
    subject: str
    routes: Sequence[str]
    is_user: bool = False
    is_long: bool = False
    checks: Sequence[str] = ()
    count: int = 10_000
    seed: int = 1
    has_policy: bool = False

    def arguments(self, route: str, check: str) -> str:
        """The arguments of `run` that repeat one check."""
        choice = f"--checks {check}" if self.subject in MODULES else f"--count {self.count} --seed {self.seed}"
        choice += " --policy" * self.has_policy
        return f"{self.subject} --routes {route} {choice}" + " --user" * self.is_user + " --long" * self.is_long


BRIEF = [
    Job("nginx", ["same-slirp"], count=1000),
    Job("flask", ["publish-veth"], count=1000),
    Job("mappings", ["publish-veth"]),
    *(Job("streams", [route]) for route in ("publish-slirp", "same-veth", DIRECT)),
    Job("frames", ["same-veth"]),
    Job("exchanges", ["same-veth", "publish-slirp"], count=300),
]
LONG = [
    Job("timeouts", ["same-veth"]),
    Job("mappings", ["publish-veth", "publish-slirp"]),
    *(Job(server, ["same-veth", "publish-slirp"]) for server in SERVERS),
    *(Job(server, ["same-slirp", "publish-veth"], count=3000, has_policy=True) for server in SERVERS),
    *(Job(subject, [route], is_long=True) for subject in ("frames", "grpc", "tools") for route in (DIRECT, *ROUTES)),
    *(Job("exchanges", [route], count=2000, seed=seed) for seed, route in enumerate(ROUTES)),
    Job("grpc", ["same-slirp"], is_user=True, is_long=True),
    Job("streams", [DIRECT], is_long=True),
    *(Job("streams", [route], is_user, is_long=True) for is_user in (False, True) for route in ROUTES),
]
