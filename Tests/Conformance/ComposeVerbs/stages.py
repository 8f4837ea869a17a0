"""The places at which a sequence runs: docker compose, or mesh on a lone host, on three hosts or over ssh.

A mesh stage is built inside namespaces that have no way out, and that end with the process that built it.
"""

import io
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
CHECKOUT = HERE.parents[2]
COMPOSE = os.environ.get("MESH_TEST_COMPOSE", f"{CHECKOUT}/.build/docker-compose-5.5.1/bin/docker-compose")
EXECUTABLES = Path(os.environ.get("MESH_TEST_BIN", f"{CHECKOUT}/.build/debug")).resolve()
COMMAND_TIMEOUT = 120
ROUTES = ("lone", "three", "ssh")
ISOLATED = ["setpriv", "--pdeathsig", "KILL", "unshare", "--net", "--uts", "--pid", "--mount-proc", "--kill-child"]
APPLETS = ["sh", "cat", "sleep", "rm", "test", "kill", "ln", "readlink", "mkfifo", "id", "true"]
SYSTEM_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"


class StageError(Exception):
    """The stage couldn't be built."""


def execute(words: list[str], directory: Path | None = None) -> str:
    done = subprocess.run(words, cwd=directory, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False,
                          timeout=COMMAND_TIMEOUT)
    if done.returncode != 0:
        raise StageError(f"exit code {done.returncode} of {' '.join(words)}: {done.stdout}{done.stderr}")
    return done.stdout


def run_isolated(script: str, words: list[str]) -> int:
    """Runs the script in its own namespaces with `--inside DIRECTORY`, and returns the count that it leaves there."""
    with tempfile.TemporaryDirectory(prefix="verbs.") as name:
        # As the first process of the namespaces, sh collects the daemons that have ended.
        subprocess.run([*ISOLATED, "sh", "-c", '"$@"; exit', "sh", sys.executable, script, "--inside", name, *words],
                       check=False)
        count = Path(name, "passed")
        return int(count.read_text()) if count.exists() else 0


def write_tree(path: Path, version: int, further: dict[str, Path]) -> None:
    """Writes the files of an image as a tar archive."""
    files = {"bin/busybox": Path("/bin/busybox").read_bytes(), "program": (HERE / "program.sh").read_bytes(),
             "version": str(version).encode()} | {name: source.read_bytes() for name, source in further.items()}
    with tarfile.open(path, "w:gz", compresslevel=1) as archive:
        directory = tarfile.TarInfo("bin")
        directory.type, directory.mode = tarfile.DIRTYPE, 0o755
        archive.addfile(directory)
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o755
            archive.addfile(entry, io.BytesIO(content))
        for name in APPLETS:
            link = tarfile.TarInfo(f"bin/{name}")
            link.type, link.linkname = tarfile.SYMTYPE, "busybox"
            archive.addfile(link)


class Stage:
    """`program` are the words before a verb."""

    directory: Path
    program: list[str]
    # The words that give a program the stage's variables.
    start: list[str]
    # The same for a user who has only docker's settings, and the words with which that user calls compose.
    linked_start: list[str]
    linked: list[str]
    is_mesh = True
    is_domain = False

    @property
    def compose(self) -> list[str]:
        """The words before a verb in docker compose's grammar."""
        return [*self.program, "compose"] if self.is_mesh else self.program

    def add_images(self, name: str, files: dict[str, Path]) -> None:
        """Adds the versions 1 and 2 of an image with busybox and these files."""
        for version in (1, 2):
            write_tree(self.directory / "tree.tar.gz", version, files)
            self.import_tree(f"{name}:{version}")

    def import_tree(self, image: str) -> None:
        raise NotImplementedError

    def close(self) -> None:
        pass


class DockerStage(Stage):
    is_mesh = False

    def __init__(self, directory: Path) -> None:
        if not Path(COMPOSE).exists():
            raise StageError(f"{COMPOSE} is missing; Tests/Conformance/ComposeFiles/judge installs it")
        self.directory = directory
        engine = directory / "engine"
        engine.mkdir()
        with (engine / "log").open("w") as log:
            self.engine = subprocess.Popen([f"{CHECKOUT}/Tests/EndToEnd/Docker/engine", engine], stdout=log, stderr=log)
        start = ["env", "-i", f"PATH={Path(COMPOSE).parent}:{SYSTEM_PATH}", f"HOME={directory}",
                 f"DOCKER_HOST=unix://{engine}/docker.sock"]
        self.start, self.program = start, [*start, COMPOSE]
        self.linked_start, self.linked = start, [COMPOSE]
        while subprocess.run([*start, f"{engine}/docker", "info"], capture_output=True, check=False).returncode != 0:
            if self.engine.poll() is not None:
                raise StageError(f"the docker engine has ended: {(engine / 'log').read_text()[-500:]}")
            time.sleep(0.3)
        self.add_images("verbs", {})

    def import_tree(self, image: str) -> None:
        execute([*self.start, f"{self.directory}/engine/docker", "import", f"{self.directory}/tree.tar.gz", image])

    def close(self) -> None:
        self.engine.terminate()
        self.engine.wait()


class MeshStage(Stage):
    def __init__(self, directory: Path, route: str) -> None:
        self.directory = directory
        (directory / "links").mkdir()
        for name in ("docker", "docker-compose"):
            (directory / "links" / name).symlink_to(EXECUTABLES / "mesh")
        self.is_domain = route == "three"
        execute(["sh", "-ec", "ip link set lo up; ip link add bridge type bridge; ip link set bridge up; "
                 "ip address add 10.99.0.1/24 dev bridge"])
        self.program = self.mesh("a")
        self.add_images("verbs", {})
        if self.is_domain:
            self.join_hosts()
        if route == "ssh":
            self.serve_ssh()
        self.start = self.program[:-1]
        self.linked_start = [word.replace("MESH_HOST=", "DOCKER_HOST=") for word in self.start]
        self.linked = ["docker", "compose"]

    def import_tree(self, image: str) -> None:
        layout = self.directory / image.replace(":", "-")
        execute(["skopeo", "--insecure-policy", "copy", "tarball:tree.tar.gz", f"oci:{layout.name}:1"], self.directory)
        execute([*self.mesh("a"), "image", "import", str(layout), image])

    def variables(self, host: str) -> list[str]:
        home = self.directory / host
        home.mkdir(exist_ok=True)
        directories = [f"MESH_{kind}_DIR={home}/{kind.lower()}" for kind in ("RUNTIME", "STATE", "CONFIG", "CACHE")]
        return [*directories, f"HOME={home}",
                f"PATH={home}/bin:{self.directory}/links:{EXECUTABLES}:{SYSTEM_PATH}"]

    def mesh(self, host: str) -> list[str]:
        return ["env", "-i", *self.variables(host), "mesh"]

    def join_hosts(self) -> None:
        execute(["hostname", "a"])
        token = execute([*self.program, "invite", "--managers", "--hosts", "2"]).split()[-1]
        for number, host in enumerate("bc", start=2):
            network = self.directory / f"{host}.net"
            network.touch()
            execute(["unshare", f"--net={network}", "true"])
            execute(["sh", "-ec", f"ip link add to-{host} type veth peer name e0 netns {network}; "
                     f"ip link set to-{host} master bridge up"])
            enter = ["nsenter", f"--net={network}"]
            execute([*enter, "sh", "-ec", f"ip link set lo up; ip address add 10.99.0.{number}/24 dev e0; "
                     "ip link set e0 up"])
            execute([*enter, *self.mesh(host), "join", "--host", host, token])

    def serve_ssh(self) -> None:
        """Starts Debian's sshd for the host `a`, and makes a laptop the place at which commands are typed."""
        if not Path("/usr/sbin/sshd").exists():
            raise StageError("sshd is missing; as root: apt install openssh-server")
        keys = self.directory / "ssh"
        keys.mkdir()
        for name in ("host", "user"):
            execute(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", f"{keys}/{name}"])
        (keys / "server").write_text(
            f"ListenAddress 127.0.0.1\nHostKey {keys}/host\nAuthorizedKeysFile {keys}/user.pub\nStrictModes no\n"
            f"PidFile none\nMaxStartups 100\nSetEnv {' '.join(self.variables('a'))}\n"
            'ForceCommand echo "a line of the login"; eval "$SSH_ORIGINAL_COMMAND"\n')
        (keys / "client").write_text(
            f"IdentityFile {keys}/user\nUserKnownHostsFile {keys}/known\nKexAlgorithms curve25519-sha256\n")
        (keys / "known").write_text("127.0.0.1 " + (keys / "host.pub").read_text())
        execute(["sh", "-ec", "mount -t tmpfs -o mode=755 run /run; mkdir /run/sshd"])
        execute(["/usr/sbin/sshd", "-f", f"{keys}/server", "-E", f"{keys}/log"])
        self.program = ["env", "-i", *self.variables("laptop"), "MESH_HOST=ssh://127.0.0.1", "mesh"]
        wrapper = self.directory / "laptop/bin/ssh"
        wrapper.parent.mkdir()
        wrapper.write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} -F {keys}/client "$@"\n')
        wrapper.chmod(0o755)
