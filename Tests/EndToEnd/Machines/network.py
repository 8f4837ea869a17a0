"""A network of its own for several systems: a bridge with a registry of images on it. Nothing of it reaches the host."""

import os
import signal
import subprocess
import time

from world import Failure, run

ADDRESS = "10.77.0.1"
REGISTRY = "registry.example"

REGISTRY_CONFIGURATION = """version: 0.1
storage: {{filesystem: {{rootdirectory: {folder}/registry}}}}
http: {{addr: "{address}:443", tls: {{certificate: {folder}/registry.crt, key: {folder}/registry.key}}}}
"""


class Network:
    def __init__(self, folder):
        self.folder = folder
        self.holder = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        self.registry = None
        self.count = 1
        own = os.stat("/proc/self/ns/net").st_ino
        while os.stat(f"/proc/{self.holder.pid}/ns/net").st_ino == own:
            time.sleep(0.01)
        self.order("ip link add bridge address 02:00:00:00:00:01 type bridge && ip addr add 10.77.0.1/24 dev bridge && "
                   "ip link set bridge up && ip link set lo up")

    def order(self, script, process=None, check=True, seconds=60):
        """What a shell says in the bridge's network, or in that of a process."""
        said = run(["nsenter", "-t", str(process or self.holder.pid), "-n", "sh", "-c", script], timeout=seconds)
        if check and said.returncode != 0:
            raise Failure(f"`{script}` ended with {said.returncode}: {said.stdout}")
        return said.stdout

    def connect(self, process, address=None):
        """Gives the network of that process an address, which it returns. An address keeps its network card."""
        if not address:
            self.count += 1
            address = f"10.77.0.{self.count}"
        number = int(address.split(".")[-1])
        port = f"port{number}"
        self.order(f"ip link del {port} 2>/dev/null; "
                   f"ip link add {port} type veth peer name eth0 address 02:00:00:00:00:{number:02x} netns {process} && "
                   f"ip link set {port} master bridge && ip link set {port} up")
        self.order(f"ip link set lo up && ip addr add {address}/24 dev eth0 && ip link set eth0 up && "
                   f"ip route add default via {ADDRESS}", process)
        return address

    def switch(self, address, state):
        """Pulls a machine's cable by "down", and puts it back by "up"."""
        self.order(f"ip link set port{address.split('.')[-1]} {state}")

    def serve_images(self):
        """Debian's docker-registry, with a certificate that stands in registry.crt."""
        subprocess.run(
            ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", f"/CN={REGISTRY}",
             "-addext", f"subjectAltName=DNS:{REGISTRY}", "-keyout", f"{self.folder}/registry.key", "-out",
             f"{self.folder}/registry.crt"], check=True, stderr=subprocess.DEVNULL)
        with open(f"{self.folder}/registry.yaml", "w") as file:
            file.write(REGISTRY_CONFIGURATION.format(folder=self.folder, address=ADDRESS))
        log = open(f"{self.folder}/registry.log", "w")
        self.registry = subprocess.Popen(
            ["nsenter", "-t", str(self.holder.pid), "-n", "docker-registry", "serve", f"{self.folder}/registry.yaml"],
            stdout=log, stderr=log)
        for _ in range(100):
            if "401" in (said := self.ask()) or "200" in said:
                return
            time.sleep(0.1)
        raise Failure(f"the registry doesn't answer: {open(log.name).read()[-1000:]}")

    def ask(self):
        return self.order(f"curl -sko /dev/null -w '%{{http_code}}' https://{ADDRESS}/v2/", check=False)

    def push(self, layout, name):
        """An image from a folder of the host into the registry."""
        self.order(f"skopeo copy --dest-tls-verify=false oci:{layout} docker://{ADDRESS}:443/{name}", seconds=120)

    def close(self):
        for process in (self.registry, self.holder):
            if process and process.poll() is None:
                process.send_signal(signal.SIGTERM if process is self.registry else signal.SIGKILL)
                process.wait()
