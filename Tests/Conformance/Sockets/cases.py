"""A case is one script on one path and one datapath, under some settings."""

from dataclasses import dataclass, replace
from functools import cached_property

import scripts

DATAPATHS = ("veth", "slirp")
# This path stands for the run without mesh.
KERNEL = "kernel"

CONDITIONS = {
    "slow": "a link of 10 Mbit/s",
    "loss": "a link that loses 2 % of TCP's segments",
    "ipv6": "the client connects by IPv6",
    "image": "the programs run from an image",
    "user": "an ordinary user runs mesh and the programs",
    "remote": "the managed program runs on another host than the gateway",
    "old-client": "the client's sidecar is that of the previous release",
    "old-server": "the server's sidecar is that of the previous release",
    "0.3.0": "the old sidecar is that of 0.3.0 instead",
}
FAULTS = {
    "kill-client": "SIGKILL to the client's sidecar",
    "kill-server": "SIGKILL to the server's sidecar",
    "kill-gateway": "SIGKILL to the gateway",
    "kill-client-stack": "SIGKILL to the client's user-space stack; a server's connections pass through none",
    "upgrade-client": "mesh upgrade --local on the client's host",
    "upgrade-server": "mesh upgrade --local on the server's host",
}
SETTINGS = CONDITIONS | FAULTS

# The paths on which each side runs behind a sidecar.
MESH_PATHS = {"client": ("same", "hosts", "egress"), "server": ("same", "hosts", "publish", "managed")}
LINKED_PATHS = ("hosts", "egress", "publish", "managed")
# A setting that is missing here applies to every path.
SETTING_PATHS = {
    "slow": LINKED_PATHS,
    "loss": LINKED_PATHS,
    "ipv6": MESH_PATHS["server"],
    "remote": ("managed",),
    "old-client": ("same", "hosts"),
    "old-server": ("same", "hosts"),
    "kill-client": MESH_PATHS["client"],
    "kill-server": MESH_PATHS["server"],
    "kill-gateway": ("managed",),
    "kill-client-stack": MESH_PATHS["client"],
    "upgrade-client": ("hosts", "egress"),
    "upgrade-server": MESH_PATHS["server"],
}


@dataclass(frozen=True)
class Case:
    name: str
    path: str
    datapath: str
    settings: frozenset[str] = frozenset()
    large: int = scripts.LARGE

    @classmethod
    def parse(cls, text: str) -> "Case":
        """Reads the form that `str` writes, such as `99 egress veth slow large=6000000`."""
        name, path, datapath, *words = text.split()
        sizes = [int(word.removeprefix("large=")) for word in words if word.startswith("large=")]
        return cls(name, path, datapath, frozenset(word for word in words if "=" not in word), *sizes)

    def __str__(self) -> str:
        large = [] if self.large == scripts.LARGE else [f"large={self.large}"]
        return " ".join([self.name, self.path, self.datapath, *sorted(self.settings), *large])

    @property
    def arguments(self) -> str:
        """The arguments of `run` that choose this case."""
        words = [self.name, "--paths", self.path, "--datapaths", self.datapath]
        if self.settings:
            words += ["--with", *sorted(self.settings)]
        if self.large != scripts.LARGE:
            words += ["--large", str(self.large)]
        return " ".join(words)

    @cached_property
    def script(self) -> scripts.Script:
        return scripts.find(self.name, self.large)

    @property
    def fault(self) -> str | None:
        return next((name for name in FAULTS if name in self.settings), None)

    @property
    def has_old_sidecar(self) -> bool:
        return bool(self.settings & {"old-client", "old-server"})

    @property
    def release(self) -> str | None:
        """The release of the old sidecar, if the case has one."""
        if not self.has_old_sidecar:
            return None
        return "0.3.0" if "0.3.0" in self.settings else "previous"

    @property
    def on_kernel(self) -> "Case":
        return replace(self, path=KERNEL, datapath="none", settings=self.settings & {"slow", "loss", "ipv6"})

    @property
    def is_restarted(self) -> bool:
        """Whether `mesh restart` follows the client's arrival.

        A server with two lives is restarted by its own end. New connections rightly go to the next instance, so a
        script that opens some later can't have a restart.
        """
        is_exempt = len(self.script.server) > 1 or self.script.kind in ("many", "udp-early", "udp-options", "dns")
        return self.path == "managed" and not is_exempt and self.fault is None

    @property
    def is_possible(self) -> bool:
        if self.path not in self.script.paths:
            return False
        if any(self.path not in SETTING_PATHS.get(name, scripts.PATHS) for name in self.settings):
            return False
        if len(self.settings & FAULTS.keys()) != (1 if self.name in scripts.STREAMS else 0):
            return False
        if self.fault and self.has_old_sidecar:
            return False
        if "0.3.0" in self.settings and not self.has_old_sidecar:
            return False
        if self.datapath == "slirp":
            # On slirp eth0 has no IPv6 address, and neither have peers.
            if "ipv6" in self.settings and {"v6only", "device"} <= self.script.options("server"):
                return False
            return "ipv6" not in self.settings or self.path in ("publish", "managed")
        # On veth only egress passes through a user-space stack.
        return self.path == "egress" or self.fault != "kill-client-stack"
