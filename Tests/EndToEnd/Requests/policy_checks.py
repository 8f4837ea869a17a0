"""The signed policy's rules with `requests` hold on every way in, and the commands explain them."""

import contextlib
import time
from pathlib import Path

from callers import OUTSIDE, RULES, expect_withdrawal
from clients import BOTH, RESET, Client, Figures, clients, journal, replicas
from domain import HTTP, peer, published, released_host, separate, site, write
from report_checks import expect_words
from spread_checks import expect_thirds
from world import attempt, expect, until


def deny(*requests, to="shop/api", **keys):
    return {"name": "no-admin", "deny": {"to": to, "requests": requests} | keys}


def policy_file(*rules, **keys):
    return write("configs/policy.yaml", {"mesh-policy": 1, "unmatched": "configs", "rules": rules} | keys)


def sign(domain, *rules, **keys):
    """Returns once both hosts enforce the policy."""
    def shown(host):
        done = attempt(f"{host.prefix} mesh policy show")
        return done.returncode, [line for line in done.stdout.splitlines() if not line.startswith("#")]

    domain.other.run(f"mesh policy apply {policy_file(*rules, **keys)}")
    _, signed = shown(domain.other)
    until("the policy to reach the callees", lambda: shown(domain.home) == (0, signed))


@contextlib.contextmanager
def policy(domain, *rules, **keys):
    try:
        sign(domain, *rules, **keys)
        yield
    finally:
        sign(domain)


def policy_deny(domain):
    """The rule also binds `admin`, whom the workload's own file doesn't restrict."""
    admin = peer(domain.other, "api", caller="admin")
    ways = [*domain.ways, admin]
    spellings = ["admin/7", "admin/", "admin", "ADMIN/7", "%61dmin/7", "/admin/7", "admin;x/7", "admin%2f7"]
    with policy(domain, deny("GET /items/admin/*")):
        for way in ways:
            way.expect({f"GET /items/{path}": 403 for path in spellings} | {"GET /items/administer": 200})
        admin.expect({"POST /items/admin/7": 200, "HEAD /items/admin/7 -I": 403})
        expect(admin.status("GET /x/../items/admin/7") in (400, 403), "a path with `..` has passed the rule")
    admin.expect({"GET /items/admin/7": 200})
    print(f"    {len(spellings)} spellings refused on {len(ways)} ways")


def policy_allow(domain):
    """An `allow` can't exceed the workload's own rules, and yields to one for the whole flow."""
    ways = domain.ways
    some = {"allow": {"from": ["shop/*", OUTSIDE, "mesh/sites"], "to": "shop/api", "requests": ["* /items/*"]}}
    flows = [("shop/admin", "shop/api"), (OUTSIDE, "mesh/sites")]
    with policy(domain, some, *({"allow": {"from": caller, "to": to}} for caller, to in flows), unmatched="deny"):
        for way in ways:
            way.expect({"GET /items/7": 200, "POST /orders": 403, "DELETE /items/7": 403})
        peer(domain.other, "api", caller="admin").expect({"POST /orders": 200})


def policy_sites_caller(domain):
    """A site's requests are restricted by its own allow rule, and by each request rule for outside/clients."""
    ways = [site(host).wait() for host in domain.hosts]
    rules = [
        {"from": OUTSIDE, "to": "mesh/sites"}, {"from": "mesh/sites", "to": "shop/api"},
        {"from": OUTSIDE, "to": "shop/api", "requests": ["GET /items/*"]}]
    wide = [{"allow": rule} for rule in rules]
    narrow = [wide[0], {"allow": {**rules[1], "requests": ["GET /items/*"]}}]
    denying = [*wide[:2], deny("POST /orders", **{"from": OUTSIDE})]
    for signed, status in ((wide[:2], 200), (wide, 403), (narrow, 403), (denying, 403)):
        with policy(domain, *signed, unmatched="deny"):
            for way in ways:
                way.expect({"GET /items/7": 200, "POST /orders": status})


def policy_by_caller(domain):
    ways = domain.ways
    for caller in (OUTSIDE, "shop/client"):
        with policy(domain, deny("POST /orders", **{"from": caller})):
            for way in ways:
                way.expect({"POST /orders": 403 if way.caller == caller else 200})


def policy_ends_streams(domain):
    expect_withdrawal(domain.ways, lambda rules: sign(domain, *([] if rules == RULES else [deny("GET /events/ends")])))


def policy_ends_waiting_requests(domain):
    with (domain.workload("held", **replicas([domain.home], 2, BOTH)), Figures() as figures,
          clients(domain.other, "held", BOTH) as callers):
        for client in callers:
            client.begin("DELETE /held?policy", 1)
        until("the requests to arrive", lambda: len(journal()["policy"]) == len(callers))
        begun = time.monotonic()
        with policy(domain, deny("DELETE /*", "POST /shop.Items/Delete", to="shop/held")):
            for client in callers:
                [answer] = client.answers()
                figures.expect(
                    answer.status == (403 if client.protocol == "http" else "PERMISSION_DENIED"),
                    f"{client.name}: {answer.status} after {answer.begun + answer.seconds - begun:.1f} s")
                client.wait()


def policy_other_ports(domain):
    keys = replicas([domain.home], 1) | {"serves": [HTTP, 8081], "publish": ["8010:8080", "8012:8081"]}
    inspected = [peer(domain.other, "mixed"), published(domain.other, 8010)]
    plain = [peer(domain.other, "mixed", 8081), published(domain.other, 8012)]

    def expect_plain(status):
        for way in inspected:
            way.expect({"GET /items/7": 200, "GET /admin/7": 403})
        for way in plain:
            way.expect({"GET /items/7": status})

    with domain.workload("mixed", **keys), Client(plain[0]) as client:
        client.wait()
        with policy(domain, deny("* /admin/*", to="shop/mixed", ports=[8080])):
            expect_plain(200)
            expect(client.send("GET /")[0].status == 200, "a rule for another port has ended a connection")
        done = attempt(f"{domain.home.prefix} mesh policy test {policy_file(deny('* /admin/*', to='shop/mixed'))}")
        with policy(domain, deny("* /admin/*", to="shop/mixed")):
            expect((status := client.send("IDLE")[0].status) == RESET, f"the open connection got {status}")
            expect_plain(0)
        with policy(domain, {"allow": {"to": "shop/mixed", "requests": ["GET /items/*"]}}, unmatched="deny"):
            expect_plain(0)
        expect(done.returncode == 3 and "8081" in done.stdout, f"mesh policy test hasn't predicted the cut: {done}")


def policy_audit(domain):
    ways = domain.ways
    with policy(domain, deny("GET /items/audited/*"), mode="audit"):
        for number, way in enumerate(ways):
            way.expect({f"GET /items/audited/{number}": 200})
        for number, way in enumerate(ways):
            search = f"grep -rh /items/audited/{number} h2/state --include=*.jsonl"
            record = until(f"a record for {way.name}", lambda search=search: attempt(search).stdout, timeout=20)
            expect_words(record.replace("audited", ""), "audit", "no-admin")


def policy_why(domain):
    ways = [way.wait() for way in (peer(domain.other, "api"), published(domain.other, 8000), site(domain.other))]
    with policy(domain, deny("GET /items/why/*")):
        for number, way in enumerate(ways):
            request = f"GET /items/why/{number}"
            way.expect({request: 403})
            until(f"{request} in mesh why", lambda request=request: request in domain.home.run("mesh why shop/api"), 20)
            output = domain.home.run("mesh why shop/api -n 1")
            expect_words(output, request, "policy", "no-admin")
            expect("accepts:" not in output, f"mesh why advises an entry that can't help:\n{output}")


def policy_explain(domain):
    for host in domain.hosts:
        peer(host, "api").wait()
    with policy(domain, deny("GET /items/admin/*")):
        for host in domain.hosts:
            for caller in ("shop/client", OUTSIDE):
                explain = f"mesh explain {caller} shop/api:8080"
                host.run(explain)
                host.run(f"{explain} --request 'GET /items/7'")
                done = attempt(f"{host.prefix} {explain} --request 'GET /items/admin/7'")
                expect(done.returncode == 3 and "no-admin" in done.stdout, f"the rule isn't the reason: {done}")


def policy_show_and_test(domain):
    rule = deny("GET /items/admin/*")
    with Client(peer(domain.other, "api")) as client:
        until("an open flow", lambda: client.send("GET /items/7")[0].status == 200)
        for host in domain.hosts:
            host.run(f"mesh policy test {policy_file(rule)}")
    domain.home.run(f"mesh policy test {policy_file(rule)} shop/client shop/api:8080")
    for invalid in (deny("admin"), deny(), deny(*(f"GET /{number}" for number in range(17)))):
        done = attempt(f"{domain.other.prefix} mesh policy test {policy_file(invalid)}")
        expect(done.returncode == 2, f"{invalid} isn't refused: {done}")
    with policy(domain, rule):
        expect_words(domain.home.run("mesh policy show"), "no-admin", "GET /items/admin/*")
        Path("configs/shown.yaml").write_text(domain.home.run("mesh policy show"))
        # Each of these commands signs the rules again.
        for command in ("apply configs/shown.yaml", "lock shop/nobody --ttl 1m", "unlock shop/nobody"):
            domain.other.run(f"mesh policy {command}")
            expect_words(domain.other.run("mesh policy show"), "GET /items/admin/*")
            peer(domain.other, "api").expect({"GET /items/7": 200, "GET /items/admin/7": 403})


def policy_grpc_site(domain):
    keys = replicas([domain.home], 3, BOTH) | {"site": [{"name": "grpc.test", "port": 50051}]}
    with domain.workload("rpc", **keys), Figures() as figures:
        Path("root.pem").write_text(domain.other.run("mesh site authority") + "\n")
        with Client(site(domain.other), "grpc", f"{domain.other.address}:443 grpc.test root.pem") as client:
            client.wait()
            expect_thirds(figures, client)
            with policy(domain, deny("POST /shop.Items/Delete", to="shop/rpc")):
                found = client.send("DELETE /")[0].status, client.send("GET /caller")[0].body
            figures.expect(found == ("PERMISSION_DENIED", OUTSIDE), f"a denied call, and the caller: {found}")


def policy_old_host(_):
    def reports():
        lines = attempt(f"{domain.other.prefix} mesh check").stdout.splitlines()
        return [line for line in lines if old.name in line and "policy" in line and "request" in line]

    old = released_host(9)
    with separate(2) as domain, domain.workload("api", hosts=[domain.home.name]):
        sign(domain, deny("GET /items/admin/*"))
        domain.hosts.append(domain.join(old))
        print("   ", *until("mesh check to report the old host", reports, timeout=30))
        peer(old, "api").wait().expect({"GET /items/admin/7": 403})
        sign(domain)
        expect(not reports(), "mesh check reports the old host without such rules")
        done = attempt(f"{domain.other.prefix} mesh policy apply {policy_file(deny('GET /items/admin/*'))}")
        expect(done.returncode != 0, f"the rules aren't refused: {done}")
        expect_words(done.stderr, old.name, "upgrade")
        expect("no-admin" not in domain.other.run("mesh policy show"), "the refused policy is in force")
        Path(f"{domain.other.name}/state/node/hosts").write_bytes(b"")
        done = attempt(f"{domain.other.prefix} mesh policy apply {policy_file(deny('GET /items/admin/*'))}")
        expect(done.returncode != 0, f"the rules are accepted without a list of the hosts: {done}")
        domain.other.run(f"mesh hosts remove {old.name}")
        sign(domain, deny("GET /items/admin/*"))


BRIEF = [policy_deny]
ALL = [
    *BRIEF, policy_allow, policy_sites_caller, policy_by_caller, policy_ends_streams, policy_ends_waiting_requests,
    policy_other_ports, policy_audit, policy_why, policy_explain, policy_show_and_test, policy_grpc_site,
    policy_old_host]
