"""Rules and the caller's identity hold on every way into an `http` port."""

from callers import OUTSIDE, RULES, Way, expect_withdrawal
from domain import config, peer, published, restricted, site
from policy_checks import policy
from world import attempt, expect, start, until


def access_rules(domain):
    for way in domain.ways:
        way.expect_rules()
    peer(domain.other, "api", caller="admin").expect({"DELETE /last": 200})
    peer(domain.other, "api", caller="unlisted").expect({"GET /items/private": 0})
    until("the program's log", lambda: "received DELETE /last" in domain.home.run("mesh logs shop/api"))
    log = domain.home.run("mesh logs shop/api --tail all")
    expect("private" not in log, f"a refused request has reached the program:\n{log}")


def access_identity(domain):
    for way in (*domain.ways, peer(domain.other, "api", caller="admin")):
        way.expect_identity()


def access_withdrawal(domain):
    expect_withdrawal(domain.ways, domain.apply_project)


def access_beside_refuses(domain):
    _, launch = domain.beside
    done = attempt(f"{launch} --serve 8080/http --accept client")
    expect(done.returncode != 0 and "--beside" in done.stderr and "http" in done.stderr, f"not refused: {done}")


def access_mapped_ports(domain):
    """Neither `any` nor a second mapping reaches the program's port around the rules."""
    serves = [{"port": 80, "to": 8080, "protocol": "http"}, "81:8080", "any"]
    accepts = ["admin", *restricted("client", OUTSIDE)]
    with domain.workload("mapped", serves=serves, accepts=accepts, publish=["8001:8080"]):
        for host in (domain.other, domain.home):
            published(host, 8001).expect_enforced()
            for port in (80, 81, 8080):
                peer(host, "mapped", port).expect_rules()
                peer(host, "mapped", port, "admin").expect_identity()


def access_public_defaults(domain):
    """Outside clients may send any request, with a warning, until an entry covers them."""
    keys = {"publish": ["8002:8080"], "site": "open.test"}
    ways = [way for host in (domain.other, domain.home) for way in (published(host, 8002), site(host, "open.test"))]
    with domain.workload("open", **keys) as output:
        for way in ways:
            way.wait().expect({"DELETE /anything": 200})
            way.expect_identity()
        domain.apply(config("open", accepts=restricted("*/*"), **keys))
        for way in ways:
            way.expect_enforced()
        expect(OUTSIDE in output, f"mesh apply doesn't warn of the unrestricted port:\n{output}")


def access_without_gateway(domain):
    """A workload with more than 64 published ports doesn't use the gateway."""
    def keys(rules):
        return {"publish": [f"{9000 + n}:8080" for n in range(65)], "accepts": restricted(OUTSIDE, rules=rules)}

    ways = [published(host, 9064) for host in (domain.home, domain.other)]
    with domain.workload("many", **keys(RULES)):
        for way in ways:
            way.expect_enforced()
        expect_withdrawal(ways, lambda rules: domain.apply(config("many", **keys(rules))))


def access_slirp(domain):
    keys = {"datapath": "slirp", "accepts": restricted("client", OUTSIDE), "publish": ["8003:8080"]}
    with domain.workload("slirp", **keys):
        for host in (domain.other, domain.home):
            peer(host, "slirp").expect_enforced()
            published(host, 8003).expect_enforced()


def access_forward(domain):
    """Only a loopback port keeps the workload's identity."""
    ports = "18080:shop/api:8080 0.0.0.0:18081:shop/api:8080"
    forward = start("forward", f"{domain.other.prefix} mesh forward {ports} --as shop/client")
    try:
        published(domain.other, 18081).expect_enforced()
        loopback = Way("mesh forward", domain.other.prefix, "http://127.0.0.1:18080", "shop/client")
        loopback.expect_enforced()
        with policy(domain, {"deny": {"from": "outside/*", "to": "shop/api"}}):
            public = f"curl -sS -m 5 http://{domain.other.address}:18081/items/7"
            until("the policy to close the public port", lambda: attempt(public).returncode in (52, 56))
            loopback.expect({"GET /items/7": 200})
    finally:
        forward.terminate()
        forward.wait()


BRIEF = [access_rules, access_identity, access_withdrawal, access_beside_refuses, access_mapped_ports]
ALL = [*BRIEF, access_public_defaults, access_without_gateway, access_slirp, access_forward]
