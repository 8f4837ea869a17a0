"""`attempt.py NAME host|mesh` runs one entry, and prints what it saw as JSON. Runs in the root that Daemons/enter has made."""

import json
import os
import signal
import subprocess
import sys

sys.dont_write_bytecode = True

from programs import PROGRAMS  # noqa: E402

# Seconds for an answer, and for a server's end.
PATIENCE = int(os.environ.get("MESH_PROGRAMS_PATIENCE", 60))
ASKING = """
    while :; do
        said=$(timeout "$2" sh -c "$0" 2>&1 | tr -d '\\0'; exit "${PIPESTATUS[0]}"); code=$?
        [[ $said != *"$1"* && $SECONDS -lt $2 ]] || break
        sleep "$((SECONDS / 8)).3"
    done
    echo "$said"; exit $code"""


def shell(script, **more):
    with open("host.log", "a") as log:
        subprocess.run(["sh", "-ec", script], stdout=log, stderr=log, check=True, timeout=PATIENCE, **more)


def make_network(program, parties, is_mesh):
    """The host has eth0, a bridge that leads nowhere but to the machines of the parties."""
    shell("ip link add eth0 type bridge; ip address add 10.77.0.254/24 dev eth0; ip link set eth0 up")
    if is_mesh:
        return
    with open("/etc/hosts", "a") as hosts:
        hosts.write("10.77.0.200 absent.mesh\n")
        for number, name in enumerate(parties, 1):
            hosts.write(f"{f'10.77.0.{number}' if program.apart else '127.0.0.1'} {name}.mesh\n")
            if program.apart:
                shell(f"""ip netns add {name}; ip link add to-{name} up master eth0 type veth peer name eth0 netns {name}
                    ip -n {name} address add 10.77.0.{number}/24 dev eth0; ip -n {name} link set lo up
                    ip -n {name} link set eth0 up; ip -n {name} route add default via 10.77.0.254""")


def prefix(program, name, parties, is_mesh):
    """The words before a party's command."""
    if not is_mesh:
        return f"ip netns exec {name}" if program.apart else ""
    calls = "".join(f" --call {other}" for other in [*parties, "absent"] if other != name)
    accepts = "".join(f" --accept {other}" for other in parties if other != name)
    return f"mesh-launch --name {name} {program.options}{accepts}{calls} --"


def start(script, log, environment, *arguments):
    with open(log, "w") as file:
        return subprocess.Popen(["bash", "-c", script, *arguments], stdin=subprocess.DEVNULL, stdout=file, stderr=file,
                                env=environment, start_new_session=True)


def end(process, seconds):
    try:
        return process.wait(seconds)
    except subprocess.TimeoutExpired:
        return "no end"


def read(path):
    with open(path, errors="replace") as file:
        return file.read()


def attempt(program, is_mesh):
    parties = [*program.servers, "client"]
    make_network(program, parties, is_mesh)
    shell(": >environment\n" + program.prepare)
    environment = dict(os.environ, L="mesh-launch --" if is_mesh else "")
    environment.update(line.split("=", 1) for line in read("environment").splitlines())
    environment.update({f"MESH_{kind}_DIR": f"/tmp/mesh/{kind.lower()}" for kind in ("RUNTIME", "STATE", "CONFIG", "CACHE")})
    servers = {name: start(f"exec {prefix(program, name, parties, is_mesh)} {command}", f"{name}.out", environment)
               for name, command in program.servers.items()}
    if servers:
        client = start(f'exec {prefix(program, "client", parties, is_mesh)} bash -c "$@"', "client.out", environment,
                       "bash", ASKING, program.command, program.answer, str(PATIENCE))
    else:
        client = start(program.command if "$L" in program.command else f"$L {program.command}", "client.out", environment)
    seen = {"code": end(client, 2 * PATIENCE + 5), "output": read("client.out"), "ends": {}}
    if is_mesh and program.reason:
        seen["why"] = subprocess.run(["mesh", "why"], capture_output=True, text=True, env=environment).stdout
    for name, server in reversed(servers.items()):
        server.send_signal(signal.SIGTERM)
        seen["ends"][name] = end(server, PATIENCE)
    logs = {name: read(f"{name}.out") for name in servers}
    seen["remarks"] = [line for log in logs.values() for line in log.splitlines() if line.startswith("mesh-launch:")]
    seen["logs"] = "".join(f"-- {name}\n{log[-1200:]}" for name, log in logs.items())
    return seen


def main():
    os.makedirs("/tmp/case")
    os.chdir("/tmp/case")
    program = next(program for program in PROGRAMS if program.name == sys.argv[1])
    try:
        print(json.dumps(attempt(program, sys.argv[2] == "mesh")))
    except subprocess.SubprocessError:
        sys.exit(f"it can't be prepared: {read('host.log')[-600:]}")


if __name__ == "__main__":
    main()
