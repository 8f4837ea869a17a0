"""A shop on three machines: a site, PostgreSQL on a bind, and visitors who write rows. A fourth machine is spare.

a and b are managers, and c isn't. Each machine has its own clock (clock.c), and its disk can be set back.
"""

import glob
import json
import os
import re
import shutil
import struct
import subprocess
import sys
import threading
import time

from machines import HOME, Machines, copy_programs
from network import ADDRESS, REGISTRY
from visitors import SITE
from world import Failure

HERE = os.path.dirname(os.path.abspath(__file__))
HOSTS = "abc"
MANAGERS = "ab"
POSTGRES = max(glob.glob("/usr/lib/postgresql/*"), default="/usr/lib/postgresql/15")
# The parts of a disk that mesh and its user change.
DISK = ("var/lib/mesh", "var/cache/mesh", "etc/mesh", "etc/systemd/system", "root")

COMPOSE = f"""x-mesh: {{copies: 2, takeover: "${{TAKEOVER:-no}}"}}
services:
  db:
    image: {REGISTRY}/page:1
    command: [sh, /db.sh]
    stop_signal: SIGINT
    volumes: [./data:/data]
    expose: [5432]
    healthcheck: {{test: [CMD, {POSTGRES}/bin/pg_isready, -q, -h, 127.0.0.1], interval: 2s, start_period: 60s}}
  web:
    image: {REGISTRY}/page:1
    stop_signal: SIGKILL
    expose: [80]
    secrets: [token]
    deploy: {{replicas: 2}}
    x-mesh: {{site: {SITE}}}
secrets:
  token: {{file: "${{TOKEN:-./token}}"}}
"""
FILES = {
    "shop/compose.yaml": COMPOSE, "shop/token": "the first secret\n",
    "alerts.yaml": f"mesh: 1\nalerts:\n  - hook: http://{ADDRESS}:8000/secret\n",
}
IMAGE_FILES = {
    "etc/passwd": "root:x:0:0::/:/bin/sh\npostgres:x:70:70::/:/bin/sh\n", "etc/group": "root:x:0:\npostgres:x:70:\n",
    "www/index.html": "the shop\n",
    "db.sh": f"""set -e
[ "$(busybox id -u)" != 0 ] || {{ busybox chown postgres /data; exec busybox su postgres -c 'exec sh /db.sh'; }}
if [ ! -d /data/pg ]; then
    {POSTGRES}/bin/initdb --wal-segsize 1 /data/pg
    echo 'host all all all trust' >>/data/pg/pg_hba.conf
    echo 'create table rows (n int primary key, mark text)' | {POSTGRES}/bin/postgres --single -D /data/pg postgres
fi
busybox rm -f /data/pg/postmaster.pid
exec {POSTGRES}/bin/postgres -D /data/pg -h 0.0.0.0 -k '' -c shared_buffers=8MB -c max_wal_size=8MB -c min_wal_size=2MB
""",
    # A row has its mark twice, since the end of a page of the log may divide one.
    "www/cgi-bin/row": f"""#!/bin/sh
said=$(PGCONNECT_TIMEOUT=3 {POSTGRES}/bin/psql -qAt -h db -U postgres -c "with new as (insert into rows values
    ($QUERY_STRING, '<$QUERY_STRING><$QUERY_STRING>')) select coalesce(max(n), 0) from rows" 2>&1) || echo 'Status: 503'
printf 'Content-Type: text/plain\\r\\n\\r\\n%s\\n' "$said"
""",
}


def image(tree):
    copy_programs(tree, *(f"{POSTGRES}/bin/{name}" for name in ("postgres", "initdb", "psql", "pg_isready")),
                  *(f"{POSTGRES}/lib/{name}.so" for name in ("plpgsql", "dict_snowball")))
    shutil.copytree("/usr/share/postgresql", tree + "/usr/share/postgresql", ignore=shutil.ignore_patterns("man", "*.dict", "*.affix"))
    shutil.copytree("/usr/share/zoneinfo/Etc", tree + "/usr/share/zoneinfo/Etc")
    os.symlink("busybox", tree + "/bin/sh")
    for name, text in IMAGE_FILES.items():
        os.makedirs(os.path.dirname(f"{tree}/{name}"), exist_ok=True)
        with open(f"{tree}/{name}", "w") as file:
            file.write(text)
    os.chmod(tree + "/www/cgi-bin/row", 0o755)
    return ["/bin/busybox", "httpd", "-f", "-h", "/www"]


def until(what, find, seconds=90):
    """What `find` returns, once that is true."""
    end = time.monotonic() + seconds
    while not (found := find()):
        if time.monotonic() > end:
            raise Failure(f"{seconds} s have passed without {what}")
        time.sleep(0.25)
    return found


class Shop(Machines):
    def __init__(self, folder):
        super().__init__(folder)
        self.visitors = None
        # The lines of visitors.py.
        self.visits, self.alerts = [], []
        # How far the right time is ahead of the kernel's, and for how long each machine has slept, in seconds.
        self.time = 0
        self.slept = {}
        self.takes_over = False

    def open(self):
        self.prepare(HOSTS + "d", image, FILES, ("caddy", "openssl"))
        library = self.folder + "/clock.so"
        subprocess.run(["cc", "-O2", "-Wall", "-Werror", "-shared", "-fPIC", "-o", library, HERE + "/clock.c"], check=True)
        for name, world in self.worlds.items():
            shutil.copy(library, world.root + "/usr/lib/clock.so")
            self.set_clock(name)
            with open(world.root + "/etc/ld.so.preload", "w") as file:
                file.write("/usr/lib/clock.so\n")
            os.remove(world.root + "/etc/systemd/system/multi-user.target.wants/caddy.service")
            self.boot(name)
            self.type(name, "apt-get install -q -y /opt/mesh.deb")
        self.worlds["d"].kill()
        self.save_disk("d", "new")
        self.mesh("a", "apply")
        for name in HOSTS[1:]:
            self.join(name, "a")
        self.mesh("a", "apply ../alerts.yaml")
        with open(self.folder + "/authority", "w") as file:
            file.write(self.mesh("a", "site authority"))
        self.set_clock(None)
        self.visitors = subprocess.Popen(
            ["nsenter", "-t", str(self.network.holder.pid), "-n", "env", f"LD_PRELOAD={library}",
             f"TEST_CLOCK={self.folder}/offsets", sys.executable, "-B", HERE + "/visitors.py", file.name,
             *(world.address for world in self.worlds.values())],
            stdout=subprocess.PIPE, text=True, env={**os.environ, "PYTHONPATH": HERE + "/../Package"})
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self):
        names = {world.address: name for name, world in self.worlds.items()}
        for facts in map(json.loads, self.visitors.stdout):
            if "alert" in facts:
                self.alerts.append(facts)
            else:
                self.visits.append({**facts, "host": names[facts["address"]]})

    def close(self):
        if self.visitors:
            self.visitors.kill()
            self.visitors.wait()
        for name, world in self.worlds.items():
            if world.alive():
                self.freeze(name, False)
        super().close()

    # Commands

    def mesh(self, name, words, check=True):
        return self.type(name, "mesh " + words, check, HOME + "/shop")

    def look(self, name, words):
        """A command that only looks, and whose exit code doesn't matter."""
        return self.worlds[name].run("mesh " + words, check=False)

    def screen(self, name, words, text):
        """What a command prints, once it has this text."""
        try:
            return until(f"{text!r} in mesh {words} on {name}", lambda: text in (said := self.look(name, words)) and said)
        except Failure as failure:
            raise Failure(f"{failure}:\n{self.look(name, words)}") from None

    def follow(self, name, screen, words):
        """Types the command on a screen that begins with these words."""
        found = re.search(f": mesh ({words}.*)", screen)
        if not found:
            raise Failure(f"the screen has no mesh {words}:\n{screen}")
        return self.mesh(name, found.group(1))

    def join(self, name, manager, flags=""):
        rights = "--managers" if name in MANAGERS else "--may-run '*/*'"
        token = self.mesh(manager, f"invite {rights}").strip().splitlines()[-1]
        return self.mesh(name, f"join {flags} {token}")

    def volume(self, name):
        """The database's data, as a host sees it."""
        said = self.worlds[name].run("mesh volume list --json 2>/dev/null", check=False)
        listed = json.loads(said or '{"volumes": [], "elsewhere": []}')
        return next((one for one in listed["volumes"] + listed["elsewhere"] if "shop/db" in one["used_by"]), {})

    def rows(self, name):
        said = self.worlds[name].until(f"mesh exec shop/db -- {POSTGRES}/bin/psql -At -h 127.0.0.1 -U postgres -c 'select n from rows'")
        return set(map(int, said.split()))

    # Visits

    def written(self, since, hosts):
        """Waits until a row is written at each of these hosts, and returns the moment of the last of them."""
        def first(name):
            return next((visit["end"] for visit in self.visits
                         if visit["begin"] > since and visit["host"] == name and visit["row"] and "error" not in visit), None)
        try:
            return max(until(f"a row at {name}", lambda: first(name)) for name in hosts)
        except Failure as failure:
            errors = {visit["host"]: visit.get("error") for visit in self.visits if visit["row"]}
            raise Failure(f"{failure}: {errors}\n" + "".join(self.look(name, "ps --wide") for name in hosts)) from None

    def settle(self):
        """Waits until all hosts serve, hear each other, and know of a recent copy."""
        self.written(time.monotonic(), HOSTS)
        for name in HOSTS:
            until(f"all hosts on {name}", lambda: self.look(name, "ps --wide --json").count('"answers":true') == len(HOSTS))
            until(f"a copy, as {name} sees it", lambda: any(
                copy["age_seconds"] < 10 for copy in self.volume(name).get("copies", [])), seconds=150)
        if self.takes_over:
            self.screen("a", "volume list", "takes over if")

    # Clocks and disks

    def set_clock(self, name, error=0):
        """Gives a machine the right time, or one that is off by so many seconds. The visitors' clock has no name."""
        path = self.worlds[name].root + "/usr/lib/clock.offsets" if name else self.folder + "/offsets"
        file = os.open(path, os.O_WRONLY | os.O_CREAT, 0o644)
        os.write(file, struct.pack("=qq", self.time + error, self.slept.get(name, 0)))
        os.close(file)

    def sign_long_ago(self, name, manager):
        """Answers the host's request, which the manager has, by a certificate that has expired ten days ago."""
        home = self.worlds[manager].root + HOME
        with open(home + "/past", "wb") as file:
            file.write(struct.pack("=qq", self.time - 100 * 86400, 0))
        self.worlds[manager].run("TEST_CLOCK=past mesh trust sign request --root /var/lib/mesh/trust --out grant "
                                 "--name '*/*' --name 'mesh/*' && rm past request")
        # `mesh trust install` would refuse it. The certificate is the last of the grant's three byte strings.
        with open(home + "/grant", "rb") as file:
            file.read(2)
            while head := file.read(1):
                certificate = file.read(int.from_bytes(file.read(1 if head == b"\x58" else 2), "big"))
        os.remove(file.name)
        with open(self.worlds[name].root + "/var/lib/mesh/issuer/issuer.cert", "wb") as file:
            file.write(certificate)

    def freeze(self, name, is_frozen):
        with open(self.worlds[name].group + "/cgroup.freeze", "w") as file:
            file.write(str(int(is_frozen)))

    def save_disk(self, name, title):
        self.copy_disk(self.worlds[name].root, f"{self.folder}/disk-{title}")

    def set_disk(self, name, title):
        self.copy_disk(f"{self.folder}/disk-{title}", self.worlds[name].root)

    @staticmethod
    def copy_disk(source, target):
        """Files that still exist keep their inodes, as in an image of a disk."""
        for part in DISK:
            if not os.path.exists(f"{source}/{part}"):
                shutil.rmtree(f"{target}/{part}", ignore_errors=True)
                continue
            subprocess.run(["rsync", "-aHAX", "--mkpath", "--numeric-ids", "--modify-window=-1", "--inplace", "--delete",
                            f"{source}/{part}/", f"{target}/{part}/"], check=True)
