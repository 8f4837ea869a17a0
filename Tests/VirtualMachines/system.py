"""The checks of the installed package on one machine. Each takes the `Site`."""

import glob
import shlex
import subprocess

import start_pages
from machine import ADDRESSES, NamespaceHost
from package import PROJECT
from reader import Reader
from shop import compose
from world import Failure


class Site:
    def __init__(self, machine, executables, directory, file_system):
        self.machine, self.executables, self.directory, self.file_system = machine, executables, directory, file_system
        self.root, self.user, self.others = machine.root, machine.user, {}

    def renew_others(self, names=""):
        for host in self.others.values():
            host.end()
        self.others = {name: NamespaceHost(name, self.executables, self.directory) for name in names}

    def reset(self):
        """Leaves the machine as after the installation, whatever an earlier check did."""
        self.renew_others()
        if self.machine.process is None:
            self.machine.boot()
        for login in (self.root, self.user):
            login.hang_up()
        self.user.run("systemctl --user stop mesh-runner mesh-node")
        self.root.run("""systemctl stop mesh-runner mesh-node; while pkill -KILL '^mesh'; do sleep 0.2; done
            rm -rf {/var/lib,/etc,/run}/mesh/* /run/user/*/mesh
            rm -rf /root/* /home/user/{*,.local/state/mesh,.config/mesh}""")

    def reader(self, page, login):
        reader = Reader(f"start/{page}", lambda name: self.others.get(name, login).terminal())
        for step in reader.page.steps():
            if login is self.root and hasattr(step, "shown"):
                step.shown = [line.replace("/home/user", "/root") for line in step.shown]
        return reader

    def script(self, name, login=None, user="root"):
        """Runs a check of guest/ or of Tests/EndToEnd/HostChanges."""
        (login or self.root).run(f"MESH_TEST_SECONDS=90 CHECK_USER={user} /srv/{name}")


def install(site, package):
    site.machine.boot()
    site.root.run("uname -r; . /etc/os-release; echo $PRETTY_NAME; aa-enabled", "Yes")
    site.root.run(f"""mkfs.{site.file_system} -q /dev/vdb && mkdir /var/lib/mesh &&
        echo '/dev/vdb /var/lib/mesh {site.file_system} defaults 0 0' >>/etc/fstab && systemctl daemon-reload &&
        mount /var/lib/mesh && chmod 700 /var/lib/mesh""")
    scripts = [path for directory in ("VirtualMachines/guest", "EndToEnd/HostChanges")
               for path in glob.glob(f"{PROJECT}/Tests/{directory}/*")]
    archive = subprocess.Popen(["tar", "-cP", "--transform=s|.*/||", *scripts], stdout=subprocess.PIPE)
    site.root.run("tar -x --no-same-owner -C /srv", stdin=archive.stdout)
    archive.wait()
    with open(package, "rb") as file:
        site.user.run("cat >mesh_test.deb", stdin=file)
    reader = site.reader("install", site.user)
    reader.block("apt install -y ./mesh_")
    reader.section("Checking the machine")
    site.root.run("systemctl is-enabled mesh-runner && mesh check")
    # Packed relocations need this version. A build with other linker flags than `make build` may have none.
    if "(RELR)" in subprocess.check_output(["readelf", "--dynamic", f"{site.executables}/mesh"], text=True):
        site.root.run("dpkg-query -W -f '${Depends}' mesh", r"libc6 \(>= 2\.36\)")


def pages(site, login):
    """Types the pages after the installation. The machine is the host that three-hosts.md switches off."""
    program, application = site.reader("first-program", login), site.reader("first-app", login)
    for reader, follow in ((program, start_pages.first_program), (application, start_pages.first_app)):
        follow(site, reader)
        reader.finish()
    site.renew_others("bc")
    reader = site.reader("three-hosts", login)
    for heading in ("Join two machines", "Ask what a loss would cost"):
        reader.section(heading)
    site.machine.cut_power()
    reader.section("Lose a host")
    reader.finish()


def open_shop(login, port, top=""):
    login.write("shop/compose.yaml", compose(top).replace("8080:80", f"{port}:80"))
    output = login.run("cd shop && mesh apply", "shop/db: .*runs")
    login.until(f"curl -sS -m 30 localhost:{port}", "Orders")
    login.run(f"curl -sS -m 60 -d apples localhost:{port}", "Orders: apples")
    return output


def from_outside(port):
    words = ["curl", "-s", "--connect-timeout", "3", "-m", "60", f"{ADDRESSES['a']}:{port}"]
    return subprocess.run(words, capture_output=True, text=True, check=False).stdout


def ufw(site):
    site.root.run("ufw allow 22/tcp && ufw --force enable")
    try:
        for login, port, wording in ((site.root, 8080, "ufw blocks other hosts"), (site.user, 8081, "ufw is active")):
            warning = open_shop(login, port)
            command = f"sudo ufw allow {port}/tcp"
            if wording not in warning or command not in warning or from_outside(port):
                raise Failure(f"port {port} should be closed, and named with its command:\n{warning}")
            login.run("mesh check", f"note +port {port}/tcp .*{command}")
            login.run(command)
            if "apples" not in from_outside(port):
                raise Failure(f"{command} hasn't opened the port")
        site.root.run("! mesh check | grep -E '^note +port'")
    finally:
        site.root.run("ufw --force disable")


def reboot(site):
    """Both users' services get their stop signal, and return with their data."""
    logins = ((site.root, 8080), (site.user, 8081))
    command = shlex.quote("trap 'echo stopped >>stops; exit' TERM; sleep infinity & wait")
    for login, port in logins:
        open_shop(login, port)
        home = login.run("pwd")
        login.write("saver.yaml", f'mesh: 1\nworkload: saver\nfolder: {home}\ncommand: [bash, saver.sh]\n')
        login.run(f"echo {command} >saver.sh && mesh apply saver.yaml", "saver: running")
    site.machine.reboot()
    for login, port in logins:
        # No command of mesh comes first, since it would start a runner that the boot hasn't started.
        login.until(f"curl -sS -m 30 {ADDRESSES['a']}:{port}", "Orders: apples")
        login.run("cat stops", "^stopped$")
        login.run("mesh check")
