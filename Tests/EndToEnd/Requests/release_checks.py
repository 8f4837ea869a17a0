"""A host of an earlier release can call a workload with rules, and skips none of them unnoticed."""

from callers import OUTSIDE, expect_withdrawal
from clients import BOTH, PORTS, Figures, replicas
from domain import FIRST_HTTP, HTTP, config, peer, published, released_host, restricted, separate, site
from policy_checks import policy_file
from spread_checks import expect_one_instance
from world import attempt, expect, succeeds, until


def release_calls(domain):
    ways = [peer(domain.old, "api"), published(domain.old, 8000), site(domain.old)]
    for way in ways:
        way.expect_enforced()
    expect_withdrawal(ways, domain.apply_project)


def release_kept_alive(domain):
    old = domain.old
    with domain.workload("kept", **replicas([domain.home], 3, BOTH)), Figures() as figures:
        for protocol, (port, public) in PORTS.items():
            for way in (peer(old, "kept", port), published(old, public)):
                expect_one_instance(figures, way, protocol)


def runs_on_old(domain, name):
    return succeeds(f"{domain.old.prefix} mesh status --local shop/{name}")


def expect_explained_failure(domain, file):
    done = attempt(f"{domain.other.prefix} mesh apply {file}", timeout=300)
    output = done.stdout + done.stderr
    is_explained = domain.old.name in output and "upgrade" in output
    expect(done.returncode != 0 and is_explained, f"mesh apply doesn't advise an upgrade of the host: {done}")


def release_refuses_new(domain):
    try:
        expect_explained_failure(domain, config("new", hosts=[domain.old.name]))
        expect(not runs_on_old(domain, "new"), "the old host runs the workload")
    finally:
        attempt(f"{domain.other.prefix} mesh rm shop/new")


def release_refuses_change(domain):
    """A workload gains rules only after it has left the old host."""
    keys = {"publish": ["8004:8080"], "hosts": [domain.old.name]}
    plain, rules = {"serves": [8080], "accepts": ["client"]}, {"accepts": restricted("client", OUTSIDE)}
    with domain.workload("moving", **keys, **plain):
        expect_explained_failure(domain, config("moving", **keys, **rules))
        output = domain.apply(config("moving", **keys, **plain))
        expect("nothing changed" in output, f"the refused file has changed the order: {output}")
        expect(runs_on_old(domain, "moving"), "the refused file has stopped the workload")
        keys["hosts"] = [domain.home.name]
        domain.apply(config("moving", **keys, **plain))
        until("the old host to stop the workload", lambda: not runs_on_old(domain, "moving"))
        until("the others to know that", lambda: f" {domain.old.name} " not in domain.other.run("mesh ps"))
        keys["hosts"].append(domain.old.name)
        domain.apply(config("moving", **keys, **rules))
        for host in (domain.old, domain.other):
            peer(host, "moving").expect_enforced()
            published(host, 8004).expect_enforced()
        expect(not runs_on_old(domain, "moving"), "the old host runs the workload again")


def release_first_http(_):
    """The build fbf1f80b knows neither the origin of a flow, nor wildcard segments and `balance`."""
    def refuses(command):
        done = attempt(f"{domain.other.prefix} mesh {command}", timeout=300)
        output = done.stdout + done.stderr
        return done.returncode != 0 and old.name in output and "upgrade" in output

    old = released_host(8, FIRST_HTTP)
    edge = {"serves": [], "accepts": [], "calls": ["api:8080"], "publish": ["8070:api:8080"]}
    with separate(2) as domain:
        hosts = [domain.home.name]
        domain.apply(config("api", hosts=hosts, accepts=["edge", *restricted(OUTSIDE)]))
        domain.apply(config("edge", hosts=hosts, **edge))
        published(domain.home, 8070).expect_enforced()
        domain.hosts.append(domain.join(old))
        until("mesh check to report the forwarder", lambda: refuses("check"), timeout=30)
        domain.other.run("mesh rm shop/edge")
        expect(refuses(f"apply {config('edge', hosts=hosts, **edge)}"), "mesh apply accepts the forwarder")
        rules = [{"from": OUTSIDE, "to": "shop/api", "requests": ["GET /*"]}, {"from": "mesh/*", "to": "*/*"}]
        file = policy_file(*({"allow": rule} for rule in rules), unmatched="deny")
        expect(refuses(f"policy apply {file}"), "mesh policy apply accepts the rules")
        domain.apply(config("plain", hosts=[old.name]))
        wildcard, sticky = restricted("client", rules=["GET /*/a"]), [HTTP | {"balance": "connection"}]
        for keys in ({"accepts": wildcard}, {"serves": sticky}):
            expect(refuses(f"apply {config('plain', hosts=[old.name], **keys)}"), f"mesh apply accepts {keys}")


ALL = [release_calls, release_kept_alive, release_refuses_new, release_refuses_change, release_first_http]
