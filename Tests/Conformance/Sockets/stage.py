"""The files that all trials share, in a directory that every user can read.

They are copies, so that a build or an edit during a long run doesn't change what it tests.
"""

import compileall
import hashlib
import os
import shutil
import subprocess
import tarfile
from pathlib import Path

from cases import Case
from lab import EXECUTABLES

HERE = Path(__file__).resolve().parent
CHECKOUT = HERE.parents[2]


def release_archive(release: str) -> Path:
    rows = [line.split() for line in (CHECKOUT / "Scripts/releases").read_text().splitlines() if line[:1] != "#"]
    commits = {version: commit for commit, version in rows} | {"previous": rows[-1][0]}
    return Path(os.environ["MESH_RELEASES"], commits[release], "bin.tar.xz").absolute()


def release_skip_reason(release: str) -> str | None:
    advice = "Scripts/build-releases builds the earlier releases"
    if not os.environ.get("MESH_RELEASES"):
        return f"MESH_RELEASES isn't set; {advice}"
    archive = release_archive(release)
    return None if archive.exists() else f"MESH_RELEASES has no {archive}; {advice}"


def fill(stage: Path, executables: Path, cases: list[Case]) -> None:
    shutil.copytree(HERE, stage / "code", ignore=shutil.ignore_patterns("__pycache__"), copy_function=shutil.copyfile)
    compileall.compile_dir(stage / "code", quiet=1)
    (stage / "bin").mkdir()
    # Scripts/test lays Swift's runtime beside the executables if an ordinary user can't reach the toolchain.
    for name in (*EXECUTABLES, *(library.name for library in executables.glob("lib*.so*"))):
        shutil.copy(executables / name, stage / "bin")
    settings = {setting for case in cases for setting in case.settings}
    for release in {case.release for case in cases if case.release}:
        directory = stage / f"released-{release}"
        directory.mkdir()
        subprocess.run(["tar", "-xf", release_archive(release), "--no-same-owner", "-C", directory], check=True)
    if settings & {"upgrade-client", "upgrade-server"}:
        # An upgrade replaces only sidecars of another build. One more byte makes another build of the same program.
        shutil.copy(stage / "bin/mesh-sidecar", stage / "next-sidecar")
        with open(stage / "next-sidecar", "ab") as file:
            file.write(b"\0")
    if "image" in settings:
        write_image(stage / "image.tar")


def write_image(path: Path) -> None:
    """Writes a file tree that has only the links into /usr. Trials bind the host's /usr there."""
    with tarfile.open(path, "w") as archive:
        for name in ("usr", "etc", "tmp"):
            entry = tarfile.TarInfo(name)
            entry.type = tarfile.DIRTYPE
            entry.mode = 0o755
            archive.addfile(entry)
        for name in ("bin", "lib", "lib64", "sbin"):
            entry = tarfile.TarInfo(name)
            entry.type = tarfile.SYMTYPE
            entry.linkname = f"usr/{name}"
            archive.addfile(entry)


def build_digest(stage: Path) -> str:
    digest = hashlib.sha256()
    for name in ("mesh-launch", "mesh-sidecar", "mesh-runner"):
        with open(stage / "bin" / name, "rb") as file:
            digest.update(hashlib.file_digest(file, "sha256").digest())
    return digest.hexdigest()[:12]
