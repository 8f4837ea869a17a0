"""Request rules hold on a host whose disk is full, or was restored from an older state."""

from callers import FEWER_RULES
from domain import config, kill, peer, restricted, separate
from policy_checks import deny, policy_file, sign
from world import attempt, expect, run, until


def disk_full(_):
    def with_small_disk(host):
        run(f"mount --mkdir -t tmpfs -o size=32m,mode=700 disk {host.name}/state")
        return ""

    with separate(2, with_small_disk) as domain:
        domain.apply(config("api", hosts=[domain.home.name]))
        way = peer(domain.other, "api").wait()
        attempt(f"dd if=/dev/zero of={domain.home.name}/state/filler bs=4k")
        expect(run(f"stat -f -c %a {domain.home.name}/state") == "0", "the disk isn't full")
        way.expect_enforced()
        domain.other.run(f"mesh policy apply {policy_file(deny('GET /items/admin/*'))}")
        way.wait().expect({"GET /items/admin/7": 403})


def disk_older(_):
    """The restored disk has neither the policy nor the workload's narrower rules."""
    def is_current():
        (denied, _), (withdrawn, _) = way.send("GET /items/admin/7 -m 2", "GET /events/ends -m 2")
        expect(denied != 200, "the restored host has served a request that the policy denies")
        expect(withdrawn != 200, "the restored host has served a request whose rule was withdrawn")
        return denied == withdrawn == 403

    with separate(2) as domain:
        home = domain.home
        domain.apply(config("api", hosts=[home.name]))
        way = peer(domain.other, "api").wait()
        kill(home)
        run(f"cp -a {home.name}/state {home.name}/earlier")
        boot(home)
        way.wait()
        domain.apply(config("api", hosts=[home.name], accepts=restricted("client", rules=FEWER_RULES)))
        sign(domain, deny("GET /items/admin/*"))
        kill(home)
        run(f"rm -r {home.name}/state")
        run(f"mv {home.name}/earlier {home.name}/state")
        boot(home)
        until("the restored host to enforce the current rules", is_current)
        way.expect_enforced()


def boot(host):
    run(f"rm -r {host.name}/runtime")
    host.run("mesh-runner --detach")


ALL = [disk_full, disk_older]
