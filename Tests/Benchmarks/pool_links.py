"""Connects the networks of several domains through routers, and links their pools. Used by `crowd` and `linked`."""

import subprocess

from domains import Domain, ip


def connect(domains: list[Domain]) -> None:
    """Makes each domain's bridge a router, and connects the routers. The domains need distinct subnets."""
    core = f"{domains[0].name}-0"
    ip("-n", core, "link", "add", "core", "type", "bridge")
    ip("-n", core, "link", "set", "core", "up")
    for domain in domains:
        router, device = f"{domain.name}-0", "core" if domain is domains[0] else "up0"
        if domain is not domains[0]:
            ip(
                "link",
                "add",
                "up0",
                "netns",
                router,
                "type",
                "veth",
                "peer",
                "name",
                f"down{domain.subnet}",
                "netns",
                core,
            )
            ip("-n", core, "link", "set", f"down{domain.subnet}", "master", "core", "up")
            ip("-n", router, "link", "set", "up0", "up")
        ip("-n", router, "address", "add", f"10.78.0.{domain.subnet + 1}/24", "dev", device)
        ip("-n", router, "address", "add", f"10.79.{domain.subnet}.254/24", "dev", "br0")
        subprocess.run(["ip", "netns", "exec", router, "sysctl", "-qw", "net.ipv4.ip_forward=1"], check=True)
        for other in domains:
            if other is not domain:
                ip("-n", router, "route", "add", f"10.79.{other.subnet}.0/24", "via", f"10.78.0.{other.subnet + 1}")
        for host in range(1, domain.count + 1):
            ip("-n", f"{domain.name}-{host}", "route", "add", "default", "via", f"10.79.{domain.subnet}.254")


def fix_neighbours(domain: Domain) -> None:
    """Makes the hosts' ARP entries permanent. All namespaces share one table, which holds only 1,024 other entries."""
    hosts = range(1, domain.count + 1)
    addresses = {host: domain.run(host, "cat", "/sys/class/net/eth0/address").strip() for host in hosts}
    for host in hosts:
        lines = [
            f"neigh replace 10.79.{domain.subnet}.{other} lladdr {addresses[other]} dev eth0\n"
            for other in hosts
            if other != host
        ]
        subprocess.run(
            ["ip", "-n", f"{domain.name}-{host}", "-batch", "-"], input="".join(lines), text=True, check=True
        )


def link(inviting: Domain, other: Domain, other_name: str, at: int = 1) -> None:
    """Links two pools by the commands on the inviting pool's first host, and on the other's host `at`."""
    words = inviting.words(1, "mesh", "pool", "invite", other_name)
    with subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as invitation:
        for line in invitation.stdout:
            if line.endswith("this token:\n"):
                other.run(at, "mesh", "pool", "link", invitation.stdout.readline().strip())
    if invitation.returncode != 0:
        raise RuntimeError(f"mesh pool invite {other_name} has failed")
