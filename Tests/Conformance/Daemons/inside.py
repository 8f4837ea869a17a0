"""Applies units, asks their daemons, and prints a table. Runs in the root that `enter` has made."""

import os
import subprocess
import sys
import time

sys.dont_write_bytecode = True

from daemons import DAEMONS  # noqa: E402

# A busy machine lets some take their time.
PATIENCE = 120


def main():
    found = {daemon.name: daemon for daemon in DAEMONS}
    chosen = [found[name] for name in sys.argv[1:]]
    print(f"{'unit':32} {'answered':9} {'in [X-Mesh]':12} {'in its own config':36} {'seconds':>7}  after kill -9", flush=True)
    bad = []
    for daemon in chosen:
        problem, first, second = attempt(daemon, found)
        def shown(seconds): return f"{seconds:.1f}" if seconds is not None else "-"
        print(f"{daemon.unit:32} {'no' if problem else 'yes':9} {daemon.mesh or '-':12} {daemon.own or '-':36} "
              f"{shown(first):>7}  {shown(second)}", flush=True)
        if problem:
            bad.append(daemon.name)
            print("  " + problem.strip().replace("\n", "\n  "), flush=True)
    print(f"daemons: {len(chosen) - len(bad)} passed, {len(bad)} failed")
    return 1 if bad else 0


def attempt(daemon, found):
    """What went wrong, if anything did, and the seconds to the first answer and to that after a kill."""
    first = second = None
    beside = [found[name] for name in daemon.beside]
    try:
        for other in beside:
            run(["mesh", "apply", other.unit])
        if daemon.prepare:
            run(["sh", "-ec", daemon.prepare])
        if daemon.mesh:
            folder = f"/etc/systemd/system/{daemon.unit}.d"
            os.makedirs(folder, exist_ok=True)
            with open(f"{folder}/mesh.conf", "w") as file:
                file.write(f"[X-Mesh]\n{daemon.mesh}\n")
        begun = time.monotonic()
        run(["mesh", "apply", daemon.unit])
        if daemon.ready:
            until(["sh", "-ec", daemon.ready], "")
        until(question(daemon), daemon.answer)
        first = time.monotonic() - begun
        for process in launchers(daemon):
            os.kill(process, 9)
        begun = time.monotonic()
        until(question(daemon), daemon.answer)
        second = time.monotonic() - begun
    except Problem as problem:
        said = subprocess.run(["mesh", "logs", "-n", "12", daemon.workload], capture_output=True, text=True)
        kept = subprocess.run(["mesh", "ps"], capture_output=True, text=True).stdout
        return f"{problem}\n{kept}{said.stdout}{said.stderr}", first, second
    finally:
        subprocess.run(["mesh", "rm", *(one.workload for one in [daemon, *beside])], capture_output=True)
    return None, first, second


def question(daemon):
    calls = [word for name in (daemon.workload, *daemon.beside) for word in ("--call", name)]
    return ["mesh-launch", "--name", "client", *calls, "--", "sh", "-c", daemon.ask]


def launchers(daemon):
    """The processes by which mesh-runner knows a workload."""
    state = f"/var/lib/mesh/kept/default/{daemon.workload}/launch"
    with open(state) as file:
        return [int(file.read().split()[0])]


class Problem(Exception):
    pass


def run(command):
    done = subprocess.run(command, capture_output=True, text=True, errors="replace", timeout=120, stdin=subprocess.DEVNULL)
    if done.returncode != 0:
        raise Problem(f"{' '.join(command[:3])}: code {done.returncode}: {(done.stdout + done.stderr)[-900:]}")


def until(command, answer):
    """Asks until that answers: daemons open their ports when they are ready."""
    deadline = time.monotonic() + PATIENCE
    while True:
        try:
            done = subprocess.run(
                command, capture_output=True, text=True, errors="replace", timeout=20, stdin=subprocess.DEVNULL)
            said = done.stdout + done.stderr
            if done.returncode == 0 and answer in done.stdout:
                return
        except subprocess.TimeoutExpired:
            said = "no end after 20 s"
        if time.monotonic() > deadline:
            raise Problem(f"{command[-1][:100]}: {said.strip()[-500:]}")
        time.sleep(0.1)


if __name__ == "__main__":
    sys.exit(main())
