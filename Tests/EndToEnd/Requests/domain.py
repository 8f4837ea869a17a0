"""The hosts and workloads that the checks share. Callees run on `home`, and files are applied on `other`."""

import contextlib
import itertools
import json
import os
import shutil
from functools import cached_property
from pathlib import Path

from callers import OUTSIDE, RULES, Way
from images import copy_programs
from world import TOKEN_FILE, Host, Unavailable, attempt, kill, run, start

ORIGIN = Path(__file__).resolve().with_name("origin")
HTTP = {"port": 8080, "protocol": "http"}
# The commits of 0.3.0 and of the first build with `http` ports, as in Scripts/build-releases.
RELEASE, FIRST_HTTP = "0f5d99b9", "fbf1f80b"
SEPARATE_NUMBERS = itertools.count(10)


def prepare(releases):
    copy_programs("image", [shutil.which("socat")])
    shutil.copy(ORIGIN, "image/bin")
    run("tar -C image -cf image.tar .")
    # An ordinary user may be unable to read the checkout.
    for program in ("client", "replica"):
        shutil.copy(ORIGIN.with_name(program), ".")
    Path("journal").touch()
    for commit in (RELEASE, FIRST_HTTP):
        if releases and (archive := Path(releases, commit, "bin.tar.xz")).exists():
            run(f"tar --one-top-level={commit} -xf '{archive}'")


def restricted(*callers, rules=RULES):
    return [{"from": caller, "requests": rules} for caller in callers]


def write(path, keys):
    Path(path).parent.mkdir(exist_ok=True)
    Path(path).write_text("".join(f"{key}: {json.dumps(value)}\n" for key, value in keys.items()))
    return path


def config(name, **keys):
    """Writes the file of shop/NAME: by default `origin` on `home`, with rules for shop/client."""
    defaults = {"command": [str(ORIGIN)], "hosts": ["h2"], "serves": [HTTP], "accepts": restricted("client")}
    return write(f"configs/{name}.yaml", {"mesh": 1, "namespace": "shop", "workload": name} | defaults | keys)


def peer(host, callee, port=8080, caller="client", datapath="auto"):
    launch = f"{host.prefix} mesh-launch --name shop/{caller} --join --call {callee}:{port} --datapath {datapath} --"
    name = f"{caller} on {host.name}" + ("" if datapath == "auto" else f" ({datapath})")
    return Way(name, launch, f"http://{callee}.mesh:{port}", f"shop/{caller}")


def published(host, port):
    return Way(f"port {port} of {host.name}", "", f"http://{host.address}:{port}")


def site(host, name="api.test"):
    options = f"--http1.1 --insecure --resolve {name}:443:{host.address}"
    return Way(f"the site on {host.name}", "", f"https://{name}", options=options, site_host=host)


def released_host(number, commit=RELEASE):
    if not os.path.exists(commit):
        raise Unavailable(f"MESH_RELEASES has no {commit}; Scripts/build-releases builds the earlier releases")
    host = Host(number)
    host.prefix += f" PATH={Path.cwd()}/{commit}:/usr/bin:/usr/sbin:/bin:/sbin"
    return host


@contextlib.contextmanager
def separate(count, prefix=lambda _: ""):
    """Yields a domain that the check may damage. `prefix` returns further words for the start of a host's commands."""
    hosts = [Host(next(SEPARATE_NUMBERS)) for _ in range(count)]
    try:
        for host in hosts:
            host.prefix += f" {prefix(host)}"
        yield EmptyDomain(hosts)
    finally:
        for host in hosts:
            kill(host)
            attempt(f"find {host.name} -name *.log -exec cp --parents -t logs {{}} +")


class EmptyDomain:
    def __init__(self, hosts):
        self.hosts = hosts
        self.other, self.home = hosts[:2]
        # A domain's first host is listed under the hostname.
        self.other.listed_name = os.uname().nodename
        for host in hosts[1:]:
            self.join(host)

    def join(self, host):
        token = self.other.run("mesh invite --may-run */*").split()[-1]
        host.run(f"mesh join --host {host.name} {token}")
        host.listed_name = host.name
        return host

    def apply(self, file):
        return self.other.run(f"sh -c 'mesh apply {file} 2>&1'")

    @contextlib.contextmanager
    def workload(self, name, **keys):
        """Yields the output of `mesh apply`."""
        try:
            yield self.apply(config(name, **keys))
        finally:
            attempt(f"{self.other.prefix} mesh rm shop/{name}")


class Domain(EmptyDomain):
    def __init__(self):
        super().__init__([Host(1), Host(2)])
        self.other.run("mesh image import image.tar origin")
        self.apply_project(RULES)

    def apply_project(self, rules):
        keys = {
            "hosts": ["h2"], "serves": [HTTP], "site": "api.test",
            "accepts": ["admin", "edge", *restricted("client", "web", OUTSIDE, rules=rules)]}
        api = {"image": "origin", "command": ["/bin/origin"], "ports": ["8000:8080"], "x-mesh": keys}
        self.apply(write("shop/compose.yaml", {"services": {"api": api}}))

    @cached_property
    def beside(self):
        """A guest's machine, and the start of the command for its sidecar."""
        self.other.invite_guests()
        machine = Host(4)
        token = TOKEN_FILE.absolute()
        return machine, f"{machine.prefix} MESH_JOIN_FILE={token} mesh-launch --beside --name shop/web"

    @cached_property
    def ways(self):
        """Every way into shop/api."""
        machine, launch = self.beside
        start("guest", f"{launch} --call api:8080 --publish 127.0.0.2:8080:api:8080")
        edge = "--name shop/edge --join --call api:8080 --publish 8070:api:8080"
        start("edge", f"{self.other.prefix} mesh-launch {edge}")
        hosts = self.other, self.home
        ways = [way for host in hosts for way in (peer(host, "api"), published(host, 8000), site(host))]
        ways.append(published(self.other, 8070))
        ways.append(Way("the guest", machine.prefix, "http://127.0.0.2:8080", "shop/web"))
        return [way.wait() for way in ways]

    @cached_property
    def old(self):
        return self.join(released_host(3))
