"""A clean Debian with systemd as its process 1, in namespaces of its own. Nothing of it reaches the host."""

import hashlib
import os
import shutil
import signal
import stat
import subprocess
import tempfile
import time

# What the package tools and the system itself write to whenever anything is installed or removed.
BOOKKEEPING = (
    "etc/ld.so.cache", "etc/group-", "etc/gshadow-", "etc/passwd-", "etc/shadow-", "etc/subgid-", "etc/subuid-",
    "var/cache/apt", "var/cache/debconf", "var/cache/ldconfig", "var/lib/apt", "var/lib/dpkg", "var/log",
    "var/lib/systemd/random-seed", "var/tmp", "tmp", "run", "dev", "proc", "sys", "srv", "root",
)

# The kernel's own file systems, a few devices, and the root in the place of the host's. Then systemd.
BOOT = r"""
set -e
root=$1
mount --rbind "$root" "$root"
mount -t proc proc "$root/proc"
mount -t sysfs sysfs "$root/sys"
mount -t tmpfs tmpfs "$root/sys/fs/cgroup" 2>/dev/null || true
mount -t cgroup2 cgroup2 "$root/sys/fs/cgroup"
mount -t tmpfs -o mode=755 tmpfs "$root/dev"
mkdir "$root/dev/net" "$root/dev/pts" "$root/dev/shm"
for device in null zero full random urandom tty net/tun; do
    touch "$root/dev/$device"
    mount --bind "/dev/$device" "$root/dev/$device"
done
mount -t devpts -o newinstance,ptmxmode=0666,mode=620 devpts "$root/dev/pts"
mount -t tmpfs tmpfs "$root/dev/shm"
mount -t tmpfs -o mode=755 tmpfs "$root/run"
ln -s pts/ptmx "$root/dev/ptmx"
ln -s /proc/self/fd "$root/dev/fd"
cd "$root"
mkdir run/host
pivot_root . run/host
exec chroot . /bin/sh -c 'umount -l /run/host && rmdir /run/host &&
    exec env -i container=mesh PATH=/usr/sbin:/usr/bin:/sbin:/bin \
        /lib/systemd/systemd --log-target=console --show-status=no --log-level=notice' </dev/null
"""


class Unavailable(Exception):
    """This machine can't have such a world."""


class Failure(Exception):
    pass


def run(words, **options):
    return subprocess.run(
        words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace", **options)


class World:
    def __init__(self):
        if os.geteuid() != 0:
            raise Unavailable("only root can boot one")
        for tool in ("mmdebstrap", "unshare", "nsenter"):
            if not shutil.which(tool):
                raise Unavailable(f"there is no {tool} (Scripts/dependencies test-all)")
        unified = next((path for path in ("/sys/fs/cgroup/unified", "/sys/fs/cgroup")
                        if os.path.exists(path + "/cgroup.procs") and os.access(path, os.W_OK)), None)
        if not unified:
            raise Unavailable("there is no control group to boot it in")
        self.folder = tempfile.mkdtemp(prefix="mesh-package.")
        os.chmod(self.folder, 0o755)
        self.root = self.folder + "/root"
        self.group = f"{unified}/{os.path.basename(self.folder)}"
        self.process = self.init = self.address = None

    def begin(self, *packages):
        """Starts to fetch the system."""
        return subprocess.Popen(
            ["mmdebstrap", "--quiet", "--variant=apt", "--include=" + ",".join(("systemd-sysv", "dbus") + packages), "--dpkgopt=force-unsafe-io",
             "--skip=cleanup/apt/lists", "bookworm", self.root],
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def boot(self, before=None):
        """Returns once the system runs; `before` is given its first process as soon as there is one."""
        self.init = None
        os.makedirs(self.group, exist_ok=True)
        log = open(self.folder + "/console", "w")
        self.process = subprocess.Popen(
            ["unshare", "--mount", "--pid", "--ipc", "--uts", "--net", "--cgroup", "--fork", "--kill-child",
             "--propagation", "private", "bash", "-c", BOOT, "boot", self.root],
            stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            preexec_fn=lambda: open(self.group + "/cgroup.procs", "w").write("0"))
        children = f"/proc/{self.process.pid}/task/{self.process.pid}/children"
        for _ in range(600):
            if self.process.poll() is not None:
                break
            if not self.init:
                self.init = next(iter(open(children).read().split()), None)
                if self.init and before:
                    before(self.init)
            if self.init and self.run("systemctl is-system-running", check=False).strip() == "running":
                return
            time.sleep(0.1)
        raise Failure(f"systemd didn't start: {open(self.folder + '/console').read()[-2000:]}")

    def run(self, script, user=None, check=True, seconds=120):
        """What a shell inside says; by root, or by another user as after `su`."""
        words = ["runuser", "-u", user, "--"] if user else []
        home = f"/srv/{user}" if user else "/root"
        try:
            result = run(
                ["nsenter", "-t", self.init, "-m", "-u", "-i", "-n", "-p", "-C", "-r", "-w", "env", "-i",
                 "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", f"HOME={home}",
                 "DEBIAN_FRONTEND=noninteractive", *words, "sh", "-c", f"cd {home} 2>/dev/null; {script}"],
                stdin=subprocess.DEVNULL, timeout=seconds)
        except subprocess.TimeoutExpired as late:
            raise Failure(f"`{script}` took more than {seconds} s: {(late.output or b'')[-1000:]}") from None
        if check and result.returncode != 0:
            raise Failure(f"`{script}` ended with {result.returncode}:\n{result.stdout[-3000:]}")
        return result.stdout

    def until(self, script, user=None, seconds=30):
        """What it says once it succeeds."""
        end = time.monotonic() + seconds
        while True:
            try:
                return self.run(script, user)
            except Failure:
                if time.monotonic() > end:
                    raise
                time.sleep(0.1)

    def files(self):
        """Each file of the system: what it is, whose, and what is in it."""
        found = {}
        for folder, folders, names in os.walk(self.root):
            below = os.path.relpath(folder, self.root)
            if below.startswith(BOOKKEEPING):
                folders.clear()
                continue
            for name in folders + names:
                path = os.path.join(folder, name)
                key = os.path.relpath(path, self.root)
                if key.startswith(BOOKKEEPING):
                    continue
                status = os.lstat(path)
                content = ""
                if stat.S_ISLNK(status.st_mode):
                    content = os.readlink(path)
                elif stat.S_ISREG(status.st_mode):
                    with open(path, "rb") as file:
                        content = hashlib.file_digest(file, "sha1").hexdigest()
                found[key] = (stat.filemode(status.st_mode), status.st_uid, status.st_gid, content)
        return found

    def alive(self):
        return self.process is not None and self.process.poll() is None

    def kill(self):
        """As if the power failed: with --kill-child all of the world goes at once."""
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()
        while os.path.exists(f"/proc/{self.init}"):
            time.sleep(0.001)

    def close(self):
        if self.process and self.process.poll() is None:
            if self.init:
                self.run("systemctl poweroff --force", check=False)
            try:
                self.process.wait(10)
            except subprocess.TimeoutExpired:
                # With --kill-child all of the world goes with it.
                self.process.send_signal(signal.SIGKILL)
                self.process.wait()
        for folder, _, _ in os.walk(self.group, topdown=False):
            for _ in range(50):
                try:
                    os.rmdir(folder)
                    break
                except OSError:
                    time.sleep(0.1)
        shutil.rmtree(self.folder, ignore_errors=True)
