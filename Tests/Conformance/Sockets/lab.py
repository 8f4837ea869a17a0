"""The hosts of one trial: network namespaces on one link, with no way out.

The server's host is `a`, and the client's is `b`. Both exist only in the trial's own mount namespace.
"""

import os
import pwd
import subprocess
import sys
from pathlib import Path

from cases import Case

IPV4 = {"a": "10.99.0.1", "b": "10.99.0.2"}
IPV6 = {"a": "fd99::1", "b": "fd99::2"}
EXECUTABLES = ("mesh", "mesh-launch", "mesh-sidecar", "mesh-node", "mesh-runner")
SEARCH_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
COMMAND_TIMEOUT = 90
RATE_LIMIT = "qdisc add dev e0 root tbf rate 10mbit burst 32kb latency 400ms"

# Not every kernel has netem, so nftables drops the segments, at their receiver. Resets and bare acknowledgements
# are spared, since the kernel doesn't repeat a reset, and would then hang by itself.
LOSS_RULES = """
table inet loss {
    chain arriving {
        type filter hook prerouting priority -300
        iifname != "e0" accept
        tcp flags & rst == rst accept
        tcp flags == ack meta length < 120 accept
        meta l4proto tcp numgen random mod 100 < 2 drop
    }
}
"""


class TrialError(Exception):
    """The trial couldn't be carried out."""


def execute(words: list[str], text: str = "") -> str:
    try:
        done = subprocess.run(words, input=text, check=False, capture_output=True, text=True, timeout=COMMAND_TIMEOUT)
    except subprocess.TimeoutExpired:
        raise TrialError(f"no end within {COMMAND_TIMEOUT} s: {shorten(words)}") from None
    if done.returncode != 0:
        raise TrialError(f"exit code {done.returncode} of {shorten(words)}: {(done.stdout + done.stderr).strip()}")
    return done.stdout


def shorten(words: list[str]) -> str:
    return " ".join(os.path.basename(word) for word in words if "=" not in word)


class Lab:
    def __init__(self, case: Case, directory: Path, stage: Path) -> None:
        self.case = case
        self.directory = directory
        self.stage = stage
        self.user = pwd.getpwnam(os.environ["MESH_TEST_USER"]) if "user" in case.settings else None

    def build(self) -> None:
        for host in "ab":
            self.make_directory(self.directory / host)
            self.namespace(host).touch()
            execute(["unshare", f"--net={self.namespace(host)}", "true"])
        self.configure("a", [f"link add name e0 type veth peer name e0 netns {self.namespace('b')}"])
        self.configure("b", [])

    def start_name_server(self) -> None:
        """Makes host `a` the name server of both hosts. The server ends with the trial's process namespace."""
        for name, text in (("resolv.conf", f"nameserver {IPV4['a']}"), ("nsswitch.conf", "hosts: files dns")):
            (self.directory / name).write_text(text + "\n")
            execute(["mount", "--bind", str(self.directory / name), f"/etc/{name}"])
        words = [*self.enter("a"), sys.executable, "-S", "-E", str(self.stage / "code/name_server.py"), IPV4["a"]]
        self.name_server = subprocess.Popen(words, stdout=subprocess.PIPE)
        if not (self.name_server.stdout and self.name_server.stdout.readline()):
            raise TrialError("the name server didn't start")

    def make_directory(self, path: Path) -> None:
        path.mkdir()
        if self.user:
            os.chown(path, self.user.pw_uid, self.user.pw_gid)

    def namespace(self, host: str) -> Path:
        return self.directory / f"{host}.net"

    def enter(self, host: str) -> list[str]:
        return ["nsenter", f"--net={self.namespace(host)}"]

    def configure(self, host: str, first: list[str]) -> None:
        settings = self.case.settings
        lines = [*first, f"address add {IPV4[host]}/24 dev e0", "link set lo up", "link set e0 up"]
        lines.append("route add default dev e0")
        if "ipv6" in settings:
            lines.append(f"address add {IPV6[host]}/64 dev e0 nodad")
        if "loss" in settings:
            # Otherwise the rule would see up to 64 kB as one segment.
            lines.append("link set e0 gso_max_segs 1")
            execute([*self.enter(host), "nft", "-f", "-"], LOSS_RULES)
        execute([*self.enter(host), "ip", "-batch", "-"], "\n".join(lines) + "\n")
        if "slow" in settings:
            execute([*self.enter(host), "tc", *RATE_LIMIT.split()])

    def command(self, host: str, words: list[str]) -> list[str]:
        """Returns the command that runs these words on a host, as the case's user."""
        home = self.directory / host
        variables = [f"MESH_{kind}_DIR={home}/{kind.lower()}" for kind in ("RUNTIME", "STATE", "CONFIG", "CACHE")]
        variables += [f"HOME={home}", f"PATH={SEARCH_PATH}"]
        if "MESH_LOG_LEVEL" in os.environ:
            variables.append(f"MESH_LOG_LEVEL={os.environ['MESH_LOG_LEVEL']}")
        become = []
        if self.user:
            become = ["setpriv", f"--reuid={self.user.pw_uid}", f"--regid={self.user.pw_gid}", "--init-groups"]
        return [*self.enter(host), *become, "env", "--ignore-environment", *variables, *words]

    def host_of(self, side: str) -> str:
        if side == "server":
            return "b" if "remote" in self.case.settings else "a"
        return "a" if self.case.path == "same" else "b"

    def executables(self, side: str) -> Path:
        if f"old-{side}" in self.case.settings:
            return self.stage / f"released-{self.case.release}"
        action, _, target = (self.case.fault or "").partition("-")
        if action == "upgrade" and self.host_of(target) == self.host_of(side):
            return self.directory / "installed"
        return self.stage / "bin"

    def mesh(self, host: str, *words: str) -> str:
        side = "server" if host == "a" else "client"
        return execute(self.command(host, [str(self.executables(side) / "mesh"), *words]))

    def join_hosts(self) -> None:
        invitation = self.mesh("a", "invite", "--may-run", "*/*")
        token = [word for word in invitation.split() if len(word) > 15][-1]
        self.mesh("b", "join", "--host", "b", token)
