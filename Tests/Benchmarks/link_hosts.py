"""Hosts at the two ends of a slow link, for `links`. The kernel needs no netem for it.

    host 0 ─ bridge ─ tap ─ vde_switch ─ wirefilter ─ tap ─ bridge ─ host 1, and host 2 if there is one

wirefilter delays and drops packets both ways. A token bucket limits the rate towards host 0, which downloads.
"""

import contextlib
import os
import signal
import subprocess
from dataclasses import dataclass

from paths import Topology, needs
from processes import until
from tunnels import Hosts

ONE_WAY_MILLISECONDS = 20


@dataclass(frozen=True)
class Link:
    megabits: int
    loss_percent: float

    def __str__(self) -> str:
        return f"{self.megabits} Mbit/s, {self.loss_percent:g} % loss"


class SlowHosts(Hosts):
    def __init__(self, topology: Topology, name: str, link: Link):
        needs("vde_switch", "wirefilter", "tc")
        self.link, self.middle = link, []
        super().__init__(topology, name)

    def connect(self) -> None:
        self.middle = ["nsenter", "-n", "-t", str(self.hold(9))]
        for side in (0, 1):
            self.between(f"ip link add name bridge{side} up type bridge")
            self.between(f"ip tuntap add tap{side} mode tap")
            self.between(f"ip link set tap{side} txqueuelen 10000 master bridge{side} up")
            self.plug(side, side)
        self.between(f"tc qdisc add dev port0 root tbf rate {self.link.megabits}mbit burst 16k latency 30ms")
        hub, processes = f"{self.folder}/hub", self.topology.processes
        # Both end when their input does.
        switch = processes.start(
            f"{self.name}-hub", [*self.middle, "vde_switch", "--hub", "--tap", "tap0", "--sock", hub], stdin=subprocess.PIPE)
        until("the hub has its socket", 10, lambda: os.path.exists(f"{hub}/ctl"), switch)
        options = ["-d", str(ONE_WAY_MILLISECONDS), "-l", str(self.link.loss_percent)]
        wire = processes.start(
            f"{self.name}-wire", [*self.middle, "wirefilter", "-v", f"{hub}:tap://tap1", *options], stdin=subprocess.PIPE)
        until("the link is up", 10, lambda: "LOWER_UP" in self.between("ip link show tap1"), wire)

    def between(self, command: str) -> str:
        return self.topology.processes.run([*self.middle, *command.split()], 30)

    def plug(self, host: int, side: int) -> None:
        self.between(f"ip link add name port{host} master bridge{side} up type veth peer name wire netns {self.holders[host]}")

    def add_host(self, address: str) -> None:
        """A further host beside host 1."""
        host = len(self.holders)
        self.holders.append(self.hold(host))
        self.plug(host, 1)
        self.run(host, "ip", "link", "set", "lo", "up")
        self.configure(host, "wire", address)

    def configure(self, side: int, device: str, address: str) -> None:
        super().configure(side, device, address)
        self.use_cubic(side, device, address)

    def use_cubic(self, side: int, device: str, address: str) -> None:
        """Debian's default, whatever this machine has."""
        self.run(side, "ip", "route", "replace", address.rsplit(".", 1)[0] + ".0/24", "dev", device, "congctl", "cubic")

    def kill_all(self) -> None:
        """Ends mesh's daemons, which are in these namespaces and nobody's children."""
        spaces = {os.readlink(f"/proc/{holder}/ns/net") for holder in self.holders}
        # One that ends may have started another.
        for _ in range(3):
            for process in filter(str.isdigit, os.listdir("/proc")):
                with contextlib.suppress(OSError):
                    if os.readlink(f"/proc/{process}/ns/net") in spaces and int(process) not in self.holders:
                        os.kill(int(process), signal.SIGKILL)
