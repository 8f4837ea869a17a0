"""An isolated machine for container engines, and the mesh hosts on its network.

The calling script runs again as process 1 of new namespaces. Its network has no way out, and the kernel ends all of its
processes with it. That network namespace is the engines' machine; each mesh host is another namespace on the same
switch. The hosts can't reach the containers, which are behind their engine's NAT.
"""

import contextlib
import itertools
import json
import os
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
CHECKOUT = HERE.parents[2]
EXAMPLES = CHECKOUT / "Deploy/container"
BIN = Path(os.environ.get("MESH_TEST_BIN", CHECKOUT / ".build/release")).resolve()
ENGINE = Path(os.environ.get("MESH_TEST_DOCKER", CHECKOUT / ".build/docker")).resolve()
KUBERNETES = CHECKOUT / ".build/tools/kubernetes/bin"
MACHINE_ADDRESS = "10.79.0.100"
TIMEOUT = 120
TOKEN_FILE = Path("secrets/mesh/mesh-token")


class Failure(Exception):
    pass


class Unavailable(Exception):
    """This machine can't run the test."""


def expect(condition, message):
    if not condition:
        raise Failure(message)


def attempt(command, stdin="", timeout=TIMEOUT):
    return subprocess.run(
        shlex.split(command), input=stdin, capture_output=True, text=True, timeout=timeout, check=False)


def run(command, **options):
    done = attempt(command, **options)
    expect(done.returncode == 0, f"{command}: exit code {done.returncode}: {(done.stdout + done.stderr)[-2000:]}")
    return done.stdout.strip()


def succeeds(command):
    return attempt(command).returncode == 0


def start(name, command):
    with open(f"logs/{name}.log", "a") as log:
        return subprocess.Popen(shlex.split(command), stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def until(what, condition, timeout=TIMEOUT):
    begun = time.monotonic()
    while not (found := condition()):
        waited = time.monotonic() - begun
        expect(waited < timeout, f"waited {timeout} s for {what}")
        time.sleep(min(1, 0.05 + waited / 10))
    return found


def isolate(prepare):
    """Calls `prepare` in a scratch directory, with the network. Returns only in the isolated run, in that directory."""
    if sys.argv[-1] == "--isolated" and os.getpid() == 1:
        sys.argv.pop()
        become_init()
        mount_own_files()
        run("ip netns add switch")
        run("ip -n switch link add br0 up type bridge")
        run("ip netns attach machine 1")
        plug_in("machine", MACHINE_ADDRESS)
        return
    if os.geteuid() != 0:
        raise Unavailable("container engines need root")
    script = os.path.abspath(sys.argv[0])
    environment = {name: value for name, value in os.environ.items() if name.startswith(("MESH_TEST_", "MESH_CI_"))}
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with tempfile.TemporaryDirectory(prefix="mesh-ct.") as scratch:
        os.chdir(scratch)
        os.mkdir("logs")
        prepare()
        environment |= {
            "HOME": scratch, "MESH_TEST_BIN": str(BIN), "MESH_TEST_DOCKER": str(ENGINE), "PYTHONUNBUFFERED": "1",
            "PATH": f"{BIN}:{ENGINE}/usr/bin:{ENGINE}/usr/sbin:{KUBERNETES}:/usr/bin:/usr/sbin:/bin:/sbin"}
        groups = [parent / Path(scratch).name for parent in own_control_groups()]
        try:
            for group in groups:
                group.mkdir()
                for name in ("cpuset.cpus", "cpuset.mems") if "cpuset" in group.parts else ():
                    (group / name).write_text((group.parent / name).read_text())
            enter = "".join(f"echo 0 >{shlex.quote(str(group))}/cgroup.procs; " for group in groups)
            enter += "exec setpriv --pdeathsig KILL unshare --mount --net --pid --ipc --uts --cgroup"
            enter += ' --kill-child --mount-proc "$@"'
            command = ["sh", "-ec", enter, "sh", sys.executable, script, *sys.argv[1:], "--isolated"]
            sys.exit(subprocess.run(command, env=environment, check=False).returncode)
        finally:
            for group in filter(Path.exists, groups):
                until(f"{group} to be empty", lambda group=group: succeeds(f"find '{group}' -type d -delete"))


def become_init():
    """Returns in a child. The parent reaps orphans, since engines wait for their processes to disappear."""
    if child := os.fork():
        while (ended := os.wait())[0] != child:
            pass
        os._exit(int(ended[1] != 0))


def hierarchies():
    """The mount point, the controllers (none in version 2) and this process's group, for each cgroup hierarchy."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, group = line.split(":", 2)
        kind = f"-t cgroup -O {controllers}" if controllers else "-t cgroup2"
        for target in attempt(f"findmnt -fn -o TARGET {kind}").stdout.split():
            yield target, controllers, group


def own_control_groups():
    # In version 2, a group that has processes can't pass controllers on to its children, unless it is the root.
    return [Path(target + (group if controllers else "")) for target, controllers, group in hierarchies()]


def mount_own_files():
    mounts = list(hierarchies())
    run("umount --lazy /sys")
    run("mount -t sysfs sysfs /sys")
    run("mount -t tmpfs tmpfs /sys/fs/cgroup")
    for target, controllers, _ in mounts:
        run(f"mount --mkdir -t {'cgroup -o ' + controllers if controllers else 'cgroup2'} cgroup {target}")
        if not controllers:
            os.mkdir(f"{target}/test")
            for process in {1, os.getpid()}:
                Path(f"{target}/test/cgroup.procs").write_text(str(process))
    checkout = os.open(CHECKOUT, os.O_PATH)
    # The engines write to these directories, whatever their options say.
    for directory in ("/run", "/var/lib", "/var/log", "/var/cache"):
        run(f"mount -t tmpfs -o mode=755 tmpfs {directory}")
    for directory in ("/etc", "/opt"):
        changes = f"/run/overlays{directory}"
        run(f"mkdir -p {changes} {changes}.work")
        run(f"mount -t overlay -o lowerdir={directory},upperdir={changes},workdir={changes}.work overlay {directory}")
    # The checkout may lie in one of those directories.
    run(f"mount --mkdir --no-canonicalize --rbind /proc/{os.getpid()}/fd/{checkout} '{CHECKOUT}'")
    run("mount --make-rshared /")
    run("hostname machine")
    for name, text in (("resolv.conf", f"nameserver {MACHINE_ADDRESS}"), ("hosts", "127.0.0.1 localhost machine")):
        Path("/etc", name).unlink(missing_ok=True)
        Path("/etc", name).write_text(text + "\n")


def plug_in(namespace, address):
    run(f"ip link add eth0 netns {namespace} type veth peer name {namespace} netns switch")
    run(f"ip -n switch link set dev {namespace} master br0 up")
    run(f"ip -n {namespace} address add {address}/24 dev eth0")
    for device in ("lo", "eth0"):
        run(f"ip -n {namespace} link set {device} up")


def kill(host):
    """Kills the processes in the host's network namespace, and their descendants."""
    while family := run(f"ip netns pids {host.name}").split():
        children = family
        while children := attempt(f"pgrep -P {','.join(children)}").stdout.split():
            family += children
        for number, process in itertools.product((signal.SIGSTOP, signal.SIGKILL), set(family)):
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(process), number)


class Host:
    def __init__(self, number, address=None):
        self.name, self.address = f"h{number}", address or f"10.79.0.{number}"
        self.tokens = []
        run(f"ip netns add {self.name}")
        plug_in(self.name, self.address)
        self.add_routes()
        self.prefix = f"nsenter --net=/run/netns/{self.name} env " + " ".join(
            f"MESH_{kind.upper()}_DIR={Path.cwd()}/{self.name}/{kind}"
            for kind in ("runtime", "state", "config", "cache"))

    def run(self, command):
        return run(f"{self.prefix} {command}")

    def add_routes(self):
        # Like a real router, this absent one drops packets for the containers' addresses without an error.
        run(f"ip -n {self.name} neighbour replace 10.79.0.254 lladdr 02:00:00:00:00:01 dev eth0")
        for network in ("172.16.0.0/12", "10.80.0.0/12"):
            run(f"ip -n {self.name} route replace {network} via 10.79.0.254")

    def change_address(self, address):
        run(f"ip -n {self.name} address flush dev eth0")
        run(f"ip -n {self.name} address add {address}/24 dev eth0")
        self.address = address
        self.add_routes()

    def switch_off(self):
        """No peer gets a reset, as after a power cut."""
        run(f"ip -n switch link set dev {self.name} nomaster")
        kill(self)

    def invite_guests(self, file=TOKEN_FILE):
        """Replaces the file with a new token, and returns its id."""
        token = json.loads(self.run("mesh invite --guests --may-run shop/web --json"))
        self.tokens.append(token["code"])
        os.makedirs("secrets", mode=0o700, exist_ok=True)
        file.parent.mkdir(mode=0o755, exist_ok=True)
        draft = file.with_name("draft")
        draft.write_text(token["code"] + "\n")
        draft.chmod(0o644)
        draft.rename(file)
        return token["id"]
