"""Bad days of hosts. Each function causes that of its page, and follows the page."""

import os
import shutil
import subprocess

from hosts import PROGRAMS, STATE
from network import ADDRESS
from package import BIN
from reader import expect
from shop import COPIES, compose, open_shop
from world import Unavailable

# Answers each web hook, and logs its path.
RECEIVER = """
import http.server
class Hook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()
http.server.HTTPServer(("", 9000), Hook).serve_forever()
"""


def host_lost(hosts, reader):
    open_shop(hosts, compose(COPIES), "bc")
    hosts.destroy("a")
    reader.section()
    expect(hosts["b"].run("cd shop && mesh apply --diff"), "shop/db: nothing changes")


def host_stolen(hosts, reader):
    a, log = hosts["a"], hosts.folder + "/hooks"
    hosts.serve(["python3", "-c", RECEIVER], log)

    def set_secrets(value):
        a.write("shop/.env", f"API_TOKEN={value}\n")
        a.write("shop/alerts.yaml", f"mesh: 1\nalerts:\n  - hook: http://{ADDRESS}:9000/{value}\n")

    set_secrets("known-to-the-thief")
    open_shop(hosts, compose(web="    environment: [API_TOKEN]\n    x-mesh: {site: shop.internal}\n"), "b")
    a.run("cd shop && mesh apply alerts.yaml && mesh site authority >old.crt")
    hosts["b"].cable("down")
    reader.section("Symptom")
    reader.block("mesh hosts remove")
    set_secrets("replaced")
    reader.section()
    with open(log) as file:
        expect(file.read(), "POST /replaced")
    a.until("mesh exec web -- env", "API_TOKEN=replaced")
    a.run("! cmp shop/old.crt shop/mesh.crt")
    a.until("curl -sS -m 5 --cacert shop/mesh.crt --resolve shop.internal:443:127.0.0.1 https://shop.internal", "Orders: apples")
    hosts["b"].cable("up")
    hosts["b"].until("mesh check", "removed")


def no_manager(hosts, reader):
    open_shop(hosts, compose(COPIES), "bc", "--may-run 'shop/*'")
    hosts.destroy("a")
    reader.section()


def guest_token(hosts, reader):
    a = hosts["a"]
    hosts["b"].run("mesh join " + a.run("mesh invite --managers").split()[-1])
    a.run("mesh invite --guests --may-run shop/web --ttl 1s")
    a.until("mesh check", "expired at")
    reader.section()


def partition(hosts, reader):
    open_shop(hosts, compose(COPIES), "bc")
    hosts["a"].cable("down")
    reader.section("Symptom")
    reader.section("Commands")
    hosts["a"].run("curl -sS -d pears localhost:8080")
    hosts["a"].cable("up")
    reader.section("Check afterwards")


def disk_full(hosts, reader):
    a = hosts["a"]
    open_shop(hosts, compose(), "b")
    a.run("cd /tmp && head -c 1M /dev/urandom >old && tar -cf old.tar old && mesh image import old.tar unused")
    used = shutil.disk_usage(a.disk).used
    subprocess.run(["mount", "-n", "-o", f"remount,size={used + (16 << 20)}", a.disk], check=True)
    expect(a.run("mesh exec db -- sh -c 'cat /dev/zero >/data/large'", check=False), "No space left")
    reader.section()
    a.run("! mesh image list | grep unused")
    hosts["b"].run(f"test -s {STATE}/volumes/shop/data/large")


def out_of_memory(hosts, reader):
    """The limit is real. The host's shortage is only in the two files that mesh reads, since the machine's memory isn't the test's."""
    a = hosts["a"]
    report = ("  report:\n    image: busybox\n    mem_limit: 16m\n    restart: always\n"
              "    command: [sh, -c, 'sleep 2; dd if=/dev/zero of=/dev/null bs=64M count=1 && exec sleep 1d']\n")
    open_shop(hosts, compose())
    a.write("shop/compose.yaml", compose(services=report))
    try:
        if "won't be limited" in a.run("cd shop && mesh apply", check=False):
            raise Unavailable("limits of memory don't work on this machine")
        reader.block("mesh ps")
        reader.block("mesh top")
        reader.block("mem_limit")
        a.until("mesh logs report", "1+0 records out")

        a.write("meminfo", "MemTotal: 4000000 kB\nMemAvailable: 100000 kB\n")
        a.write("stalls", "some avg10=40.00 avg60=40.00 avg300=40.00 total=1\n")
        a.run("mount -n --bind meminfo /proc/meminfo; [ ! -e /proc/pressure/memory ] || mount -n --bind stalls /proc/pressure/memory")
        reader.section("Symptom")
        reader.section("Commands")
        a.run("umount -n /proc/meminfo; [ ! -e /proc/pressure/memory ] || umount -n /proc/pressure/memory")
        reader.section("Check afterwards")
    finally:
        # Its launcher removes its control group, which would outlive the namespaces.
        a.run("mesh rm report", check=False)


def failed_upgrade(hosts, reader):
    a = hosts["a"]
    for name in "ab":
        os.makedirs(hosts[name].path(".local/bin"))
        for file in os.listdir(BIN):
            if file in PROGRAMS or file.endswith(".so"):
                shutil.copy(f"{BIN}/{file}", hosts[name].path(".local/bin"))
    open_shop(hosts, compose(), "b")
    a.run(f"mkdir shop/new && cd shop/new && for name in {' '.join(PROGRAMS)}; do ln -s /mnt/bin/$name; done && rm mesh-sidecar")
    a.run("cd shop/new && printf '#!/bin/sh\\nexit 3\\n' >mesh-sidecar && chmod +x mesh-sidecar")
    started = a.run("pgrep -o -x httpd")
    reader.section("Symptom", fails="mesh upgrade")
    a.run("cmp /mnt/bin/mesh-sidecar .local/bin/mesh-sidecar")
    a.run("cp /mnt/bin/mesh-sidecar shop/new && echo another build >>shop/new/mesh-sidecar")
    reader.section()
    for name in "ab":
        hosts[name].run("tail -c 14 .local/bin/mesh-sidecar | grep -x 'another build'")
    expect(a.run("pgrep -o -x httpd"), started)
