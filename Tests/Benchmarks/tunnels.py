"""Peers that tunnel IP between two hosts: two network namespaces on a veth pair, with one end of the tunnel in each.

    nebula        client ─[nebula]═════════════[nebula]─ server        certificates; its firewall allows everything
    wireguard     client ─[wireguard-go]═══════[wireguard-go]─ server

Both run with their defaults. Debian 12's wireguard-go is of 2022 and lacks segment offload, which makes later ones five times as
fast in bulk: put a current one first in PATH. The versions are printed with the results.
"""

import os
import subprocess

from paths import Path, Topology, needs, nginx_command
from processes import Failure, until

UNDERLAY = ("10.77.0.1", "10.77.0.2")
OVERLAY = ("10.78.0.1", "10.78.0.2")


class Hosts:
    """Two namespaces that reach each other and nothing else. They end with their last process."""

    def __init__(self, topology: Topology, name: str):
        needs("ip", "unshare", "nsenter", "sysctl")
        self.topology, self.name, self.tunnels = topology, name, []
        self.folder = f"{topology.folder}/{name}"
        os.mkdir(self.folder, 0o700)
        self.holders = [self.hold(side) for side in (0, 1)]
        self.connect()
        for side in (0, 1):
            self.run(side, "ip", "link", "set", "lo", "up")
            self.configure(side, "wire", UNDERLAY[side])
        # On a fast machine the client would run out of ports, because closed connections keep theirs for a minute.
        self.run(0, "sysctl", "-qw", "net.ipv4.tcp_tw_reuse=1", "net.ipv4.ip_local_port_range=1024 65535")

    def connect(self) -> None:
        """Gives both a device `wire`."""
        self.run(0, "ip", "link", "add", "wire", "type", "veth", "peer", "name", "wire", "netns", str(self.holders[1]))

    def hold(self, side: int) -> int:
        # A /run of its own, where wireguard-go keeps its control socket.
        script = "mount -t tmpfs run /run && echo made && exec sleep infinity"
        holder = self.topology.processes.start(
            f"{self.name}-host{side}", ["unshare", "-nm", "sh", "-c", script], stdout=subprocess.PIPE)
        if holder.stdout.readline() != b"made\n":
            raise Failure("unshare -nm can't make a namespace here")
        return holder.pid

    def enter(self, side: int) -> list[str]:
        return ["nsenter", "-n", "-m", "-t", str(self.holders[side])]

    def run(self, side: int, *command: str) -> str:
        return self.topology.processes.run([*self.enter(side), *command], 30)

    def configure(self, side: int, device: str, address: str) -> None:
        self.run(side, "ip", "address", "add", f"{address}/24", "dev", device)
        self.run(side, "ip", "link", "set", device, "up")

    def start_tunnel(self, side: int, *command: str) -> None:
        """Starts the program that makes the device `tunnel`."""
        process = self.topology.processes.start(f"{self.name}{side}", [*self.enter(side), *command])
        self.tunnels.append(process.pid)
        until(f"{self.name} has its device", 10, lambda: "tunnel" in self.run(side, "ip", "link"), process)

    def path(self) -> Path:
        servers = {"iperf3": ["iperf3", "-s", "-p", "5201"], "nginx": nginx_command(self.topology.folder, 8080, self.name)}
        for program, command in servers.items():
            self.topology.processes.start(f"{program}-{self.name}", self.enter(1) + command)
        return Path(self.name, self.enter(0), OVERLAY[1], 5201, 8080, lambda: self.tunnels)


def start_nebula(hosts: Hosts) -> Hosts:
    needs("nebula", "nebula-cert")
    topology = hosts.topology
    topology.processes.run(["nebula-cert", "ca", "-name", "ca"], 30, cwd=hosts.folder)
    for side in (0, 1):
        topology.processes.run(
            ["nebula-cert", "sign", "-name", f"host{side}", "-ip", f"{OVERLAY[side]}/24"], 30, cwd=hosts.folder)
        own, everything = f"{hosts.folder}/host{side}", "[{port: any, proto: any, host: any}]"
        with open(f"{own}.yaml", "w", encoding="utf-8") as file:
            file.write(
                f"pki: {{ca: {hosts.folder}/ca.crt, cert: {own}.crt, key: {own}.key}}\n"
                f'static_host_map: {{"{OVERLAY[1 - side]}": ["{UNDERLAY[1 - side]}:4242"]}}\n'
                f"listen: {{host: {UNDERLAY[side]}, port: 4242}}\ntun: {{dev: tunnel}}\n"
                f"firewall: {{outbound: {everything}, inbound: {everything}}}\n")
        hosts.start_tunnel(side, "nebula", "-config", f"{own}.yaml")
    return hosts


def start_wireguard(hosts: Hosts) -> Hosts:
    needs("wireguard-go", "wg")
    keys = [
        hosts.run(side, "sh", "-c", 'umask 077; wg genkey | tee "$0" | wg pubkey', f"{hosts.folder}/{side}.key").strip()
        for side in (0, 1)
    ]
    for side in (0, 1):
        hosts.start_tunnel(side, "wireguard-go", "--foreground", "tunnel")
        until("wireguard-go has its socket", 10, lambda: "tunnel" in hosts.run(side, "wg", "show", "interfaces"))
        hosts.run(
            side, "wg", "set", "tunnel", "listen-port", "51820", "private-key", f"{hosts.folder}/{side}.key",
            "peer", keys[1 - side], "allowed-ips", f"{OVERLAY[1 - side]}/32", "endpoint", f"{UNDERLAY[1 - side]}:51820")
        hosts.configure(side, "tunnel", OVERLAY[side])
    return hosts


Topology.makers["nebula"] = lambda topology: start_nebula(Hosts(topology, "nebula")).path()
Topology.makers["wireguard"] = lambda topology: start_wireguard(Hosts(topology, "wireguard")).path()
TUNNELS = ("nebula", "wireguard")
