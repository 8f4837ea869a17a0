"""Cuts the machine's power in the middle of mesh's work. Nothing that was acknowledged may be missing afterwards."""

import re
import time

from shop import COPIES
from system import open_shop
from world import Failure

STATES = {"strong": "consistency: strong", "always": "consistency: eventual\nfsync: always"}
# Prints the owner, mode and content of each file in the volume.
LISTING = "mesh exec shop/db -- sh -c \"cd /data && stat -c '%n %u:%g %a' * && sha256sum *\""


def during_writes_and_apply(site):
    """Root's state is on the second disk's file system, and the user's on ext4."""
    logins = ((site.root, 8080), (site.user, 8081))
    for login, port in logins:
        open_shop(login, port)
        for name, keys in STATES.items():
            login.write(f"{name}.yaml", f"mesh: 1\nworkload: {name}\ncommand: [sleep, infinity]\n{keys}\n")
        login.run("mesh apply strong.yaml always.yaml", "always: running")
        login.run("cd shop && sed -i 's/echo Orders:/echo Second:/' compose.yaml && mesh apply")
        login.run("sed -i s/Second/Third/ shop/compose.yaml")
    # The application's own files and the edited compose files aren't mesh's to flush.
    site.root.run("sync /root/shop/* /home/user/shop/* /var/lib/mesh/volumes/shop/data/{.,orders} "
                  "/home/user/.local/state/mesh/volumes/shop/data/{.,orders}")
    writers = {(login, name): login.start(f"mesh exec {name} -- stdbuf -oL redis-cli -h state.mesh -r -1 -i 0.3 INCR n")
               for login, _ in logins for name in STATES}
    lines = {key: [writer.stdout.readline() for _ in range(5)] for key, writer in writers.items()}
    applies = [login.start("cd shop && mesh apply") for login, _ in logins]
    # A new version's files appear when the runner has its order, and before the service runs.
    site.root.run("until grep -rqs Third /var/lib/mesh/{volumes,kept,orders}; do sleep 0.1; done")
    if all(apply.poll() is not None for apply in applies):
        raise Failure("both applies ended before the cut")
    site.machine.cut_power()
    site.machine.boot()
    for (login, name), writer in writers.items():
        answers = "".join(lines[login, name]) + writer.communicate()[0]
        acknowledged = int(re.findall(r"^\d+$", answers, re.MULTILINE)[-1])
        found = int(login.until(f"mesh exec {name} -- redis-cli -h state.mesh GET n", r"^\d+$"))
        print(f"--- {login.name}, {name}: {acknowledged} writes acknowledged, {found} found", flush=True)
        if found < acknowledged:
            raise Failure(f"{login.name} has lost writes of {name}")
    for (login, port), apply in zip(logins, applies, strict=True):
        versions = "Third" if apply.wait() == 0 else "(Second|Third)"
        login.until(f"curl -sS -m 30 localhost:{port}", f"^{versions}: apples$")
        login.run("cd shop && mesh apply")
        login.until(f"curl -sS -m 30 localhost:{port}", "^Third: apples$")
        login.run("mesh check")


def received_bytes():
    """What the machine has received by its network device."""
    with open("/proc/net/dev", encoding="ascii") as devices:
        return next(int(line.split(":")[1].split()[8]) for line in devices if line.strip().startswith("tap-a:"))


def during_copy_and_move(site):
    """The home b sends its volume to root on the machine."""
    site.renew_others("b")
    a, b = site.root, site.others["b"]
    open_shop(b, 8080, COPIES)
    b.run("mesh exec shop/db -- sh -ec 'cd /data; echo x >owned; chown 70:70 owned; chmod 640 owned; chmod 664 orders'")
    a.run("mesh join " + b.run("mesh invite --managers 2>/dev/null").split()[-1])
    b.until("mesh volume list", r"\ba \(")

    b.run("mesh exec shop/db -- dd if=/dev/urandom of=/data/large bs=1M count=24")
    expected = b.run(LISTING)
    before = received_bytes()
    copy = b.start("mesh volume copy shop/data")
    deadline = time.monotonic() + 600
    while received_bytes() - before < 12 << 20:
        if copy.poll() is not None or time.monotonic() > deadline:
            raise Failure(f"the copy ended or stalled before the cut: {copy.kill() or copy.communicate()[0]}")
        time.sleep(0.01)
    site.machine.cut_power()
    site.machine.boot()
    print(copy.communicate(timeout=600)[0], flush=True)
    b.until("mesh volume copy shop/data", "copied to a")

    # The home has changed by then, so the former home will give up its files.
    move = b.start("mesh volume move shop/data a")
    output = ""
    while "is starting" not in output:
        line = move.stdout.readline()
        output += line
        if not line:
            raise Failure(f"the move ended before the cut:\n{output}")
    site.machine.cut_power()
    site.machine.boot()
    print(output + move.communicate(timeout=600)[0], flush=True)
    b.until("mesh ps", r"shop/db +running +\S+ +\d+ +a ")
    b.until("curl -sS -m 30 localhost:8080", "^Orders: apples$")
    a.run(LISTING, f"^{re.escape(expected)}$")
    a.until("mesh check; echo exit $?", "exit 0$")
