"""A host of 0.3.0 can call a workload with rules, and never runs it."""

from callers import OUTSIDE, expect_withdrawal
from domain import config, peer, published, restricted, site
from world import attempt, expect, succeeds, until


def release_calls(domain):
    ways = [peer(domain.old, "api"), published(domain.old, 8000), site(domain.old)]
    for way in ways:
        way.expect_enforced()
    expect_withdrawal(ways, domain.apply_project)


def runs_on_old(domain, name):
    return succeeds(f"{domain.old.prefix} mesh status --local shop/{name}")


def expect_explained_failure(domain, file):
    done = attempt(f"{domain.other.prefix} mesh apply {file}", timeout=300)
    output = done.stdout + done.stderr
    is_explained = domain.old.name in output and "upgrade" in output
    expect(done.returncode != 0 and is_explained, f"mesh apply doesn't advise an upgrade of the host: {done}")
    return output


def release_refuses_new(domain):
    try:
        expect_explained_failure(domain, config("new", hosts=[domain.old.name]))
        expect(not runs_on_old(domain, "new"), "the old host runs the workload")
    finally:
        attempt(f"{domain.other.prefix} mesh rm shop/new")


def release_hands_over(domain):
    """A workload that gains rules leaves the old host."""
    plain = {"serves": [8080], "accepts": ["client"], "publish": ["8004:8080"]}
    hosts = [domain.old.name, domain.home.name]
    with domain.workload("moving", hosts=hosts[:1], **plain):
        domain.apply(config("moving", hosts=hosts, **plain))
        expect(runs_on_old(domain, "moving"), "the workload has left the old host too early")
        domain.apply(config("moving", hosts=hosts, accepts=restricted("client", OUTSIDE), publish=plain["publish"]))
        for host in (domain.old, domain.other):
            peer(host, "moving").expect_enforced()
            published(host, 8004).expect_enforced()
        until("the old host to stop the workload", lambda: not runs_on_old(domain, "moving"))


def release_refuses_change(domain):
    """Without another eligible host, `mesh apply` fails. It either changes nothing, or the old host stops serving."""
    way, hosts = peer(domain.other, "pinned"), [domain.old.name]
    with domain.workload("pinned", hosts=hosts, serves=[8080], accepts=["client"]):
        way.wait()
        if "nothing was changed" not in expect_explained_failure(domain, config("pinned", hosts=hosts)).lower():
            until("the old host to stop serving", lambda: way.status("DELETE /private -m 5") != 200)


ALL = [release_calls, release_refuses_new, release_hands_over, release_refuses_change]
