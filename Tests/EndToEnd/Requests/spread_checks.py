"""The requests of one connection or gRPC channel are spread over the instances."""

import time
from collections import Counter

from callers import Way
from clients import BOTH, PORTS, Client, Figures, clients, is_unbroken, replicas, summary
from domain import config, peer, published, separate
from world import start, until


def expect_thirds(figures, client, threads=1):
    answers = client.send("GET /", 300, threads)
    counts = sorted(Counter(answer.body for answer in answers).values())
    is_even = len(counts) == 3 and all(0.25 <= count / len(answers) <= 0.42 for count in counts)
    figures.expect(is_even and is_unbroken(answers), f"{client.name}, {threads} at once: {counts}; {summary(answers)}")
    return answers


def expect_spread(domain, name, hosts, protocols=BOTH, datapaths=("veth", "slirp")):
    with (domain.workload(name, **replicas(hosts, 3, protocols)), Figures() as figures,
          clients(domain.other, name, protocols, datapaths) as callers):
        for client in callers:
            for threads in (1, 8) if client.protocol == "grpc" else (1,):
                expect_thirds(figures, client, threads)


def spread_http(domain):
    expect_spread(domain, "spread", [domain.home], ["http"], ["auto"])


def spread_own_host(domain):
    expect_spread(domain, "near", [domain.other])


def spread_three_hosts(_):
    with separate(4) as domain:
        expect_spread(domain, "far", domain.hosts[1:])


def spread_added_instance(domain):
    with (domain.workload("growing", **replicas([domain.home], 2, BOTH)), Figures() as figures,
          clients(domain.other, "growing", BOTH) as callers):
        before = [client.send("GET /", 20) for client in callers]
        domain.apply(config("growing", **replicas([domain.home], 3, BOTH)))
        begun = time.monotonic()
        for client in callers:
            client.wait(3)
        delay = time.monotonic() - begun
        figures.expect(delay < 10, f"all clients reach the third instance after {delay:.1f} s")
        answers = [earlier + expect_thirds(figures, client) for client, earlier in zip(callers, before, strict=True)]
        figures.expect(all(map(is_unbroken, answers)), "the connections are the same as before")


def spread_after_slow_requests(domain):
    """Requests that are slow at every instance mark none of them as slow."""
    with (domain.workload("varied", **replicas([domain.home])), Figures() as figures,
          clients(domain.other, "varied") as callers):
        for client in callers:
            client.send("GET /slow", 45)
            expect_thirds(figures, client)


def expect_split(domain, figures, client):
    def second_share(count):
        batch = client.send("GET /", count)
        answers.extend(batch)
        return sum(answer.body.startswith("2-") for answer in batch) / count

    answers = []
    domain.other.run("mesh policy split shop/split 2=100")
    until("only version 2 to answer", lambda: second_share(10) == 1, timeout=30)
    domain.other.run("mesh policy split shop/split 1=90 2=10")
    share = second_share(1000)
    # These limits are over four standard deviations of a random choice.
    figures.expect(
        0.06 <= share <= 0.14 and is_unbroken(answers), f"{client.name}: version 2 got {share:.1%}; {summary(answers)}")


def spread_split(domain):
    """The smaller share belongs to the nearer instance, and the split changes under an open connection."""
    keys = replicas([domain.other], 1, BOTH, "2") | {"publish": [], "accepts": ["client", "mesh/gateway"]}
    with domain.workload("split", **replicas([domain.home], 2, BOTH)), Figures() as figures:
        file = config("canary", workload="split", **keys)
        canary = start("canary", f"{domain.other.prefix} mesh-launch --join --config {file}")
        try:
            for protocol, (port, public) in PORTS.items():
                for way in (peer(domain.other, "split", port), published(domain.other, public)):
                    with Client(way, protocol) as client:
                        expect_split(domain, figures, client)
        finally:
            canary.terminate()
            canary.wait()
            domain.other.run("mesh policy split shop/split --clear")


def expect_one_instance(figures, way, protocol):
    with Client(way, protocol) as client:
        client.wait()
        answers = client.send("GET /", 100)
    reached = len({answer.body for answer in answers})
    figures.expect(is_unbroken(answers) and reached == 1, f"{client.name}: {summary(answers)}; instances: {reached}")


def spread_not_beside(domain):
    """A sidecar with `--beside` balances by connection."""
    machine, launch = domain.beside
    options = " ".join(f"--call whole:{port} --publish 127.0.0.3:{port}:whole:{port}" for port, _ in PORTS.values())
    with domain.workload("whole", **replicas([domain.home], 3, BOTH)), Figures() as figures:
        guest = start("second-guest", f"{launch} --join {options}")
        try:
            for protocol, (port, _) in PORTS.items():
                expect_one_instance(figures, Way("the guest", machine.prefix, f"http://127.0.0.3:{port}"), protocol)
        finally:
            guest.terminate()
            guest.wait()


BRIEF = [spread_http]
ALL = [
    *BRIEF, spread_own_host, spread_three_hosts, spread_added_instance, spread_after_slow_requests, spread_split,
    spread_not_beside]
