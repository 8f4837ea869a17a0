"""The one image that stands in for all others: perl of Debian's base system, and the program that shows what it finds."""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import os
import re
import subprocess
import tarfile

HERE = os.path.dirname(os.path.realpath(__file__))
PROGRAM = "/usr/bin/show"
ENVIRONMENT = {"PATH": "/usr/local/bin:/usr/bin:/bin", "IMAGE_SAYS": "hello"}
COMMAND = ["usual"]
CHECK = [PROGRAM, "own-check"]
USERS = ["root", "bin", "www-data"]


class Tree:
    def __init__(self) -> None:
        self.bytes = io.BytesIO()
        self.tar = tarfile.open(fileobj=self.bytes, mode="w")
        self.names: set[str] = set()

    def folders(self, path: str) -> None:
        parent = os.path.dirname(path.strip("/"))
        if parent and parent not in self.names:
            self.folders(parent)
            self.names.add(parent)
            entry = tarfile.TarInfo(parent)
            entry.type, entry.mode = tarfile.DIRTYPE, 0o1777 if parent == "tmp" else 0o755
            self.tar.addfile(entry)

    def add(self, path: str, content: bytes = b"", mode: int = 0o644, link: str = "") -> None:
        name = path.strip("/")
        if name in self.names:
            return
        self.folders(name)
        self.names.add(name)
        entry = tarfile.TarInfo(name)
        entry.size, entry.mode = len(content), mode
        if link:
            entry.type, entry.linkname = tarfile.SYMTYPE, link
        self.tar.addfile(entry, io.BytesIO(content))

    def copy(self, path: str) -> None:
        with open(path, "rb") as file:
            self.add(path, file.read(), 0o755)


def tree(programs: set[str], users: set[str]) -> bytes:
    """- programs: by which files call it: words of entrypoints and health checks."""
    made = Tree()
    for folder, target in (("bin", "usr/bin"), ("lib", "usr/lib"), ("lib64", "usr/lib64"), ("sbin", "usr/sbin")):
        made.add(folder, link=target)
    made.add("/tmp/.keep")
    made.copy("/usr/bin/perl")
    base = "/usr/lib/x86_64-linux-gnu/perl-base" if os.path.isdir("/usr/lib/x86_64-linux-gnu/perl-base") else None
    base = base or subprocess.check_output(["perl", "-e", "print grep /perl-base/, @INC"], text=True)
    for folder, _, names in os.walk(base):
        for name in names:
            if "/unicore" not in folder:
                made.copy(f"{folder}/{name}")
    loaded = subprocess.check_output(["ldd", "/usr/bin/perl"], text=True)
    for library in re.findall(r"(/\S+)", loaded):
        with open(library, "rb") as file:
            made.add("/usr" + library if library.startswith("/lib") else library, file.read(), 0o755)
    with open(f"{HERE}/show.pl", "rb") as file:
        made.add(PROGRAM, b"#!/usr/bin/perl\n" + file.read(), 0o755)
    for program in sorted(programs):
        path = program if "/" in program else f"/usr/bin/{program}"
        path = re.sub(r"^/?(bin|sbin)/", r"/usr/\1/", path if path.startswith("/") else "/" + path)
        made.add(path, link=PROGRAM)
    accounts = USERS + sorted(users - set(USERS))
    made.add("/etc/passwd", "".join(
        f"{name}:x:{number}:{number}:{name}:/:/bin/sh\n" for number, name in enumerate(accounts)).encode())
    made.add("/etc/group", "".join(f"{name}:x:{number}:\n" for number, name in enumerate(accounts)).encode())
    made.tar.close()
    return made.bytes.getvalue()


def write(layout: str, programs: set[str], users: set[str]) -> None:
    """An OCI layout with the image in it."""
    os.makedirs(f"{layout}/blobs/sha256")

    def blob(content: bytes, kind: str) -> dict[str, object]:
        name = hashlib.sha256(content).hexdigest()
        with open(f"{layout}/blobs/sha256/{name}", "wb") as file:
            file.write(content)
        return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": f"sha256:{name}", "size": len(content)}

    files = tree(programs, users)
    layer = blob(gzip.compress(files, 1), "layer.v1.tar+gzip")
    config = {
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine], "os": "linux",
        "config": {
            "Entrypoint": [PROGRAM], "Cmd": COMMAND, "Env": [f"{k}={v}" for k, v in ENVIRONMENT.items()],
            "Healthcheck": {"Test": ["CMD", *CHECK], "Interval": 1_000_000_000}},
        "rootfs": {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(files).hexdigest()]}}
    manifest = {
        "schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": blob(json.dumps(config).encode(), "config.v1+json"), "layers": [layer]}
    index = {"schemaVersion": 2, "manifests": [blob(json.dumps(manifest).encode(), "manifest.v1+json")]}
    for name, value in (("index.json", index), ("oci-layout", {"imageLayoutVersion": "1.0.0"})):
        with open(f"{layout}/{name}", "w") as file:
            json.dump(value, file)
