"""Starts docker with its default settings, and builds the images that Deploy/container names, without a registry."""

import fcntl
import os
import re
import shutil
from pathlib import Path

from world import BIN, CHECKOUT, ENGINE, EXAMPLES, HERE, run, start, succeeds, until

MESH = "registry.example/mesh"
WEB = "registry.example/web"
FULL = "registry.example/full"
PAUSE = "registry.example/pause:1"
SERVER = "socat -t 60 TCP-LISTEN:{port},bind=127.0.0.1,reuseaddr,fork,backlog=128 EXEC:{script},nofork"
WEB_SERVER = SERVER.format(port=8080, script="/bin/answer")


def prepare(brief=False):
    """Does the part that needs the network."""
    unpack_engine()
    copy_programs("web", [shutil.which("socat")])
    shutil.copy(HERE / "answer", "web/bin")
    os.mkdir("packages")
    if brief:
        copy_programs("base", [BIN / f"mesh{name}" for name in ("", "-launch", "-sidecar", "-node", "-runner")])
        return
    made = run(f"env 'MESH_BIN={BIN}' MESH_DEB_COMPRESSION=none '{CHECKOUT}/Deploy/deb' 0~test{os.getpid()}")
    package = shutil.move(CHECKOUT / made.splitlines()[-1].split(":")[0], "packages")
    shutil.copy(debian(run(f"dpkg-deb --field {package} Depends")), "base.tar")
    # A debug build needs the toolchain's runtime, which is in no package.
    if runtime := re.findall(r"(/\S+/swift/\S+) \(", run(f"ldd '{BIN}/mesh'")):
        run(f"tar --append --dereference --file base.tar {' '.join(runtime)}")


def unpack_engine():
    """Shares its directory with Tests/EndToEnd/Docker/engine, whose engine has no NAT."""
    ENGINE.mkdir(parents=True, exist_ok=True)
    with open(ENGINE / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (ENGINE / "whole").exists():
            run("apt-get -qq download docker.io containerd runc", timeout=600)
            for package in Path().glob("*.deb"):
                run(f"dpkg-deb -x {package} '{ENGINE}'")
            (ENGINE / "whole").touch()


def copy_programs(root, programs):
    """Makes a root file system of busybox, the programs and their libraries."""
    os.makedirs(f"{root}/bin")
    for program in (shutil.which("busybox"), *programs):
        shutil.copy(program, f"{root}/bin")
    run(f"chroot {root} /bin/busybox --install -s /bin")
    libraries = {path for program in programs for path in re.findall(r"(/\S+) \(", run(f"ldd '{program}'"))}
    run(f"cp --parents --dereference {' '.join(libraries)} {root}")


def debian(dependencies):
    """A minimal Debian whose package source is a directory inside it, so that the Containerfile's apt-get works."""
    names = [*(entry.split()[0] for entry in dependencies.split(",")), "libssl3"]
    archive = CHECKOUT / ".build/containers" / f"{'_'.join(names)}.tar"
    if not archive.exists():
        archive.parent.mkdir(exist_ok=True)
        hook = f"""set -e; cd "$1"
            chroot . apt-get install -qy --no-install-recommends --download-only {' '.join(names)}
            mv var/cache/apt/archives/*.deb srv; (cd srv; dpkg-scanpackages . >Packages)
            echo "deb [trusted=yes] file:/srv ./" >etc/apt/sources.list"""
        partial = archive.with_name("partial.tar")
        run(f"mmdebstrap --variant=apt --customize-hook='{hook}' bookworm '{partial}'", timeout=900)
        partial.rename(archive)
    return archive


def start_docker():
    Path("daemon.json").write_text("{}")
    engine = start("dockerd", "dockerd --config-file daemon.json")
    until("docker to answer", lambda: succeeds("docker version"))
    return engine


def build(brief=False):
    def image(name, text, options="packages"):
        run(f"env DOCKER_BUILDKIT=1 docker build -t {name} -f - {options}", stdin=text, timeout=600)

    containerfile = (EXAMPLES / "Containerfile").read_text()
    if brief:
        # This base already has the executables, so the step that installs the package is left out.
        image("base", "FROM scratch\nCOPY . /", "base")
        containerfile = re.sub(r"RUN --mount(.*\\\n)*.*", "", containerfile)
    else:
        run("docker import base.tar base", timeout=600)
    image(MESH, containerfile, "--build-arg BASE=base packages")
    image(WEB, f"FROM scratch\nCOPY . /\nUSER 1000\nCMD exec {WEB_SERVER}", "web")
    if not brief:
        image(PAUSE, f'FROM {WEB}\nENTRYPOINT ["sleep", "inf"]')
        image(FULL, f'FROM {MESH}\nCOPY lib /usr/local/lib\nCOPY bin/socat bin/answer /usr/bin/\n'
              'USER 0\nRUN cp -rn /usr/local/lib /usr\nUSER 7400:7400\nENTRYPOINT ["mesh-launch"]', "web")
