"""The package, made of executables that are there."""

import os
import re
import shutil
import subprocess

from world import Failure, run

PROJECT = os.path.realpath(os.path.dirname(os.path.abspath(__file__)) + "/../../..")
BIN = os.path.realpath(os.environ.get("MESH_BIN", PROJECT + "/.build/debug"))
RELEASES = os.environ.get("MESH_RELEASES")
# The release that is upgraded: the previous one, and in a long run the first that had a package.
with open(PROJECT + "/Scripts/releases") as listed:
    RELEASED_COMMIT, RELEASED_VERSION = ("d400dae", "0.1.0") if os.environ.get("MESH_TEST_LONG") else listed.read().split()[-2:]
RELEASED = os.path.abspath(f"{RELEASES}/{RELEASED_COMMIT}/bin.tar.xz") if RELEASES else ""


def make_packages(folder):
    """Of this version; of the next, which differs by its number alone; and of the executables of a release, if they are there."""
    said = run([PROJECT + "/Deploy/deb"], env={**os.environ, "MESH_BIN": BIN, "MESH_DEB_COMPRESSION": "none"})
    found = re.match(r"(.*\.deb): ", said.stdout.splitlines()[-1] if said.stdout else "")
    if said.returncode != 0 or not found:
        raise Failure(f"no package was made: {said.stdout}")
    shutil.move(f"{PROJECT}/{found.group(1)}", f"{folder}/mesh.deb")
    repack(folder, "mesh-next.deb", r"\1.1")
    if os.path.exists(RELEASED):
        repack(folder, "mesh-released.deb", RELEASED_VERSION + "+20261224031811", f"tar -xf '{RELEASED}' -C usr/bin")


def repack(folder, name, version, script=""):
    """The folder's mesh.deb under another name and version, after a script has changed its tree."""
    tree = f"{folder}/repacked"
    subprocess.run(["dpkg-deb", "-R", f"{folder}/mesh.deb", tree], check=True)
    subprocess.run(["sed", "-i", f"s/^Version: \\(.*\\)/Version: {version}/", tree + "/DEBIAN/control"], check=True)
    subprocess.run(["sh", "-ec", script], cwd=tree, check=True)
    subprocess.run(["dpkg-deb", "-Znone", "-b", tree, f"{folder}/{name}"], check=True, stdout=subprocess.DEVNULL)
    shutil.rmtree(tree)


# Scripts for `repack`.
LACKS_LIBRARY = r"sed -i 's/libsodium\.so\./libmissin.so./' usr/bin/mesh*"
OTHER_BUILD = "for file in usr/bin/mesh*; do echo >>$file; done"


def depending_on(name):
    return f"sed -i 's/^Depends: /&{name}, /' DEBIAN/control; {OTHER_BUILD}"


def runtime_into(root):
    """A build for tests needs its toolchain's runtime, which a release has in itself."""
    for library in set(re.findall(r"=> (\S*swift\S*) ", run(["ldd", f"{BIN}/mesh", f"{BIN}/mesh-sidecar"]).stdout)):
        os.makedirs(os.path.dirname(root + library), exist_ok=True)
        shutil.copy(library, root + library)
