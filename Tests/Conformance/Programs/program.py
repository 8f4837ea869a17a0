"""One entry of the list: how a program is started and asked."""

from dataclasses import dataclass, field


@dataclass
class Program:
    name: str
    kind: str
    # A shell's command whose output and exit code are compared. With servers it is their client, runs as a workload, and is
    # repeated until it answers. Without servers, `$L` marks the place of `mesh-launch --`; it is the beginning by default.
    command: str
    # A part of the output on the host. Without it the entry proves nothing.
    answer: str
    # Commands by their workloads' names. They get SIGTERM at the end, and their exit codes are compared.
    servers: dict = field(default_factory=dict)
    # A shell's commands that run before, on the host.
    prepare: str = ""
    # Without mesh, each server and the client have a machine of their own: a network namespace.
    apart: bool = False
    # The ports that its servers serve.
    options: str = "--serve any"
    # Why it may differ behind mesh.
    reason: str = ""


def served(name, kind, server, client, answer, prepare="", **more):
    """A server at `server.mesh`, and its client."""
    return Program(name, kind, client, answer, {"server": server}, prepare, **more)


def write(path, text):
    """A shell's command that writes a file."""
    return f"cat >{path} <<'END'\n{text}\nEND\n"


def question(protocol):
    return f"python3 /opt/mesh/tests/questions.py {protocol} server.mesh"


def small(name, *arguments):
    """One of small.py's programs."""
    return " ".join(["python3 /opt/mesh/programs/small.py", name, *arguments])


USER = "useradd -m -d /srv/ann -s /bin/sh ann; echo ann:secret | chpasswd\n"
PAGE = "mkdir www; echo hello >www/index.html\n"
WEB = "busybox httpd -f -p 8000 -h www"
CERTIFICATE = ("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem "
               "-subj /CN=server.mesh -addext subjectAltName=DNS:server.mesh 2>/dev/null\n")
POSTGRES = "setpriv --reuid postgres --regid postgres --init-groups /usr/lib/postgresql/15/bin"
CLUSTER = f"""install -d -o postgres data; {POSTGRES}/initdb -N -A trust data >/dev/null
printf 'host all all all trust\\nhost replication all all trust\\n' >>data/pg_hba.conf
"""
