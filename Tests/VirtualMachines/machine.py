"""Debian machines in qemu, and further hosts in namespaces, on a bridge without a way out."""

import os
import re
import shlex
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from reader import wait_for
from terminal import Terminal
from world import Failure

ADDRESSES = {"a": "10.77.0.2", "b": "10.77.0.3", "c": "10.77.0.4"}
BRIDGE = "10.77.0.1"
# The hosts that can be machines.
MAC_ADDRESSES = {"a": "52:54:00:77:00:02", "b": "52:54:00:77:00:03"}
BOOT_SECONDS = 900


def shell(script):
    subprocess.run(["sh", "-ec", script], check=True, stdout=subprocess.DEVNULL)


def side_by_side(action, items):
    """Calls the action with each item in a thread of its own, and returns the results."""
    with ThreadPoolExecutor(len(items)) as pool:
        return list(pool.map(action, items))


def start_network(directory):
    """Makes the bridge, with DHCP, and with a registry that stands in for docker.io and has the image busybox."""
    leases = shlex.join(f"static_lease {mac} {ADDRESSES[name]}" for name, mac in MAC_ADDRESSES.items())
    shell(f"""cd {shlex.quote(directory)}
        ip link set lo up; ip link add br0 up type bridge; ip addr add 10.77.0.1/24 dev br0
        for tap in tap-a tap-b; do ip tuntap add $tap mode tap; ip link set $tap master br0 up; done
        printf '%s\\n' 'interface br0' 'start 10.77.0.2' 'end 10.77.0.3' 'max_leases 2' 'lease_file leases' \\
            'pidfile dhcp.pid' {leases} 'option subnet 255.255.255.0' \\
            'option router 10.77.0.1' 'option dns 10.77.0.1' >dhcp.conf
        touch leases; busybox udhcpd -f dhcp.conf >dhcp.log 2>&1 &
        printf '%s\\n' 'version: 0.1' 'storage: {{filesystem: {{rootdirectory: registry}}}}' \\
            'http: {{addr: "10.77.0.1:5000"}}' >registry.yaml
        OTEL_TRACES_EXPORTER=none docker-registry serve registry.yaml >registry.log 2>&1 &
        mkdir -p tree/bin tree/tmp tree/etc; cp "$(command -v busybox)" tree/bin/
        for applet in $(busybox --list); do [ $applet = busybox ] || ln -s busybox tree/bin/$applet; done
        printf 'root:x:0:0::/:/bin/sh\\nnobody:x:65534:65534::/:/bin/false\\n' >tree/etc/passwd
        umoci init --layout oci; umoci new --image oci:latest; umoci insert --image oci:latest tree /
        umoci config --image oci:latest --config.cmd sh --config.env PATH=/bin
        skopeo copy -q --retry-times 5 --dest-tls-verify=false oci:oci:latest docker://10.77.0.1:5000/library/busybox:latest""")


class Shell:
    """Runs commands as one user of one host."""

    def __init__(self, name, words, terminal_words):
        self.name, self.words, self.terminal_words = name, words, terminal_words
        self.opened = None

    def start(self, script, **options):
        options = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, **options}
        return subprocess.Popen([*self.words, script], text=True, errors="replace", **options)

    def attempt(self, script, **options):
        process = self.start(script, **options)
        try:
            output = process.communicate(timeout=BOOT_SECONDS)[0]
        except subprocess.TimeoutExpired:
            process.kill()
            raise Failure(f"{self.name}$ {script}\ntook more than {BOOT_SECONDS} s") from None
        return process.returncode, (output or "").strip()

    def run(self, script, pattern="", **options):
        begun = time.monotonic()
        status, output = self.attempt(script, **options)
        report = f"{self.name}$ {script}    [{time.monotonic() - begun:.1f} s]\n{output}".rstrip()
        if status != 0 or not re.search(pattern, output, re.DOTALL):
            raise Failure(f"{report}\n--- it exited with {status}; expected {pattern!r}")
        print(report, flush=True)
        return output

    def until(self, script, pattern):
        """For commands that change nothing, or that may be repeated."""
        output = ""

        def matches():
            nonlocal output
            output = self.attempt(script)[1]
            return re.search(pattern, output, re.DOTALL)

        wait_for(lambda: f"{pattern!r} from {self.name}$ {script}\n{output}", matches)
        print(f"{self.name}$ {script}\n{output}", flush=True)
        return output

    def write(self, path, text):
        self.run(f"mkdir -p {os.path.dirname(path) or '.'} && printf %s {shlex.quote(text)} >{path}")

    def terminal(self):
        self.opened = self.opened or Terminal(self.terminal_words)
        return self.opened

    def hang_up(self):
        if self.opened:
            self.opened.close()
        self.opened = None


class Machine:
    """A host with its own kernel. Its second disk holds root's state."""

    def __init__(self, name, image, directory):
        self.name, self.image, self.directory, self.process = name, image, directory, None
        shell(f"""mkdir -p {shlex.quote(directory)}; cd {shlex.quote(directory)}
            qemu-img create -q -f qcow2 -F raw -b {shlex.quote(image)}/disk.raw root.qcow2
            qemu-img create -q -f qcow2 data.qcow2 4G""")
        self.root, self.user = self.login("root"), self.login("user")

    def ssh(self, user):
        options = ["StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null", "BatchMode=yes", "ConnectTimeout=60",
                   "KexAlgorithms=curve25519-sha256", "ControlMaster=auto", "ControlPersist=yes",
                   f"ControlPath=/run/ssh-{user}-{self.name}"]
        return ["ssh", "-q", "-F", "/dev/null", "-i", f"{self.image}/key", *(f"-o{option}" for option in options),
                f"{user}@{ADDRESSES[self.name]}"]

    def login(self, user):
        return Shell(f"{user}@{self.name}", self.ssh(user), ["env", "TERM=xterm", *self.ssh(user), "-tt"])

    def boot(self):
        # With cache=unsafe a flush still writes qemu's own tables. So a kill keeps what the guest has flushed, and
        # loses its page cache and the new blocks that it hasn't flushed.
        arguments = ("root=/dev/vda ro console=ttyS0 quiet net.ifnames=0 mitigations=off norandmaps cryptomgr.notests "
                     f"systemd.hostname={self.name}")
        has_kvm = os.access("/dev/kvm", os.W_OK) and os.environ.get("MESH_TEST_KVM") != "0"
        accelerator = ["kvm", "-cpu", "host"] if has_kvm else ["tcg,tb-size=1024", "-cpu", "Westmere"]
        self.process = subprocess.Popen(
            ["qemu-system-x86_64", "-accel", *accelerator, "-m", "3072", "-nodefaults", "-display", "none",
             "-no-reboot", "-kernel", f"{self.image}/kernel", "-initrd", f"{self.image}/initrd", "-append", arguments,
             "-drive", "file=root.qcow2,if=virtio,cache=unsafe", "-drive", "file=data.qcow2,if=virtio,cache=unsafe",
             "-netdev", f"tap,id=n,ifname=tap-{self.name},script=no,downscript=no", "-device", "virtio-rng-pci",
             "-device", f"virtio-net-pci,netdev=n,romfile=,mac={MAC_ADDRESSES[self.name]}",
             "-chardev", "file,id=console,path=console.log,append=on", "-serial", "chardev:console"],
            cwd=self.directory, stdin=subprocess.DEVNULL)
        begun = time.monotonic()
        for login in (self.root, self.user):
            while login.attempt("true", stdout=subprocess.DEVNULL)[0] != 0:
                if self.process.poll() is not None or time.monotonic() - begun > BOOT_SECONDS:
                    raise Failure(f"{self.name} doesn't boot; see {self.directory}/console.log")
                time.sleep(2)
        print(f"--- {self.name} has booted in {time.monotonic() - begun:.0f} s", flush=True)

    def cut_power(self, *others):
        """The other machines lose their power at the same moment."""
        for machine in (self, *others):
            machine.process.kill()
        for machine in (self, *others):
            machine.wait_until_off()
            print(f"--- the power of {machine.name} is cut", flush=True)

    def reboot(self):
        self.root.attempt("systemctl reboot")
        self.wait_until_off()
        self.boot()

    def wait_until_off(self):
        self.process.wait(BOOT_SECONDS)
        self.process = None
        for user, login in (("root", self.root), ("user", self.user)):
            login.hang_up()
            subprocess.run([*self.ssh(user), "-O", "exit"], stderr=subprocess.DEVNULL, check=False)


class NamespaceHost(Shell):
    """A further host, which runs the executables as root on this machine's own kernel."""

    def __init__(self, name, executables, directory):
        home = f"{directory}/{name}"
        script = f"""rm -rf {shlex.quote(home)}; mkdir {shlex.quote(home)}; cd {shlex.quote(home)}; hostname {name}
            mount -t tmpfs -o mode=755 run /run; mkdir /run/upper /run/work
            mount -t overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work etc /etc
            rm -rf /etc/resolv.conf /etc/containers/registries.conf*; echo nameserver 10.77.0.1 >/etc/resolv.conf
            printf '[[registry]]\\nprefix = "docker.io"\\nlocation = "10.77.0.1:5000"\\ninsecure = true\\n' \\
                >/etc/containers/registries.conf
            echo ready; while :; do sleep infinity & wait; done"""
        self.process = subprocess.Popen(
            ["unshare", "--mount", "--net", "--uts", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", script],
            stdout=subprocess.PIPE)
        if self.process.stdout.readline() != b"ready\n":
            raise Failure(f"the host {name} can't be made")
        with open(f"/proc/{self.process.pid}/task/{self.process.pid}/children", encoding="ascii") as children:
            first = children.read().strip()
        shell(f"""ip link add veth{first} master br0 up type veth peer name eth0 netns {first}
            nsenter -n -t {first} sh -ec 'ip addr add {ADDRESSES[name]}/24 dev eth0; ip link set lo up
                ip link set eth0 up; ip route add default via 10.77.0.1'""")
        variables = [f"MESH_{kind.upper()}_DIR={home}/{kind}" for kind in ("state", "config", "cache")]
        words = ["nsenter", "-m", "-n", "-u", "-p", "-w", "-t", first, "env", "-i", f"HOME={home}", "TERM=xterm",
                 f"PATH={executables}:/usr/sbin:/usr/bin:/sbin:/bin", "LANG=C.UTF-8", "MESH_RUNTIME_DIR=/run/mesh",
                 *variables]
        super().__init__(name, [*words, "bash", "-c"], [*words, "setsid", "-cw", "bash", "--norc", "-i"])

    def end(self):
        self.hang_up()
        self.process.kill()
        self.process.wait()
