"""The checks under docker and podman. Each gets the host that manages the domain and runs shop/db."""

import contextlib
import functools
import os
import shutil
from pathlib import Path

from calls import CLIENT, SIDECAR, Connection, both_ways, expect_no_token, inbound
from images import FULL, MESH, SERVER, WEB, WEB_SERVER
from world import CHECKOUT, EXAMPLES, TIMEOUT, Failure, Unavailable, attempt, expect, run, start, succeeds, until

# Tests/Conformance/ComposeFiles/judge installs a current Compose there. Debian has Compose 1.
COMPOSE_PROGRAM = os.environ.get("MESH_TEST_COMPOSE") or max(
    CHECKOUT.glob(".build/docker-compose-*/bin/docker-compose"), default="docker-compose")
COMPOSE = f"'{COMPOSE_PROGRAM}' --project-name shop --project-directory . --file '{EXAMPLES}/compose.yaml'"
PROFILE = f"--security-opt 'seccomp={EXAMPLES}/seccomp.json'"
UNMASKED = "--security-opt systempaths=unconfined"
RESTRICTED = "--cap-drop ALL --security-opt no-new-privileges --read-only --tmpfs /mesh:mode=1777"
BESIDE = f"{MESH} {SIDECAR}"


def secret(name="mesh"):
    return f"--volume {Path.cwd()}/secrets/{name}:/run/secrets:ro"


def logs(name, engine="docker"):
    done = attempt(f"{engine} logs {name}")
    return done.stdout + done.stderr


def wait_ready(name, engine="docker"):
    def is_ready():
        if run(f"{engine} inspect -f {{{{.State.Status}}}} {name}") != "running":
            raise Failure(f"the sidecar has exited: {logs(name, engine)}")
        return succeeds(f"{engine} exec {name} mesh-launch --ready")

    until("the sidecar to be ready", is_ready)


@contextlib.contextmanager
def container(arguments, engine="docker"):
    name = run(f"{engine} run --detach {arguments}")[:12]
    try:
        yield name
    finally:
        run(f"{engine} stop --time 5 {name}")
        Path(f"logs/{name}.log").write_text(logs(name, engine))
        run(f"{engine} rm {name}")


@contextlib.contextmanager
def project():
    """Runs compose.yaml, and yields the containers of the application and of the sidecar."""
    try:
        run(f"{COMPOSE} up --detach")
        app, sidecar = (run(f"{COMPOSE} ps -q {service}") for service in ("app", "mesh"))
        wait_ready(sidecar)
        yield app, sidecar
    finally:
        start("compose", f"{COMPOSE} logs").wait(TIMEOUT)
        run(f"{COMPOSE} down --timeout 5")


@contextlib.contextmanager
def pair(engine="docker", options=""):
    """Runs the application and the sidecar with the engine's defaults. The sidecar's files survive a restart."""
    with (container(f"--add-host db:127.0.0.2 {WEB}", engine) as app,
          container(f"--network container:{app} {options} {secret()} {BESIDE}", engine) as sidecar):
        wait_ready(sidecar, engine)
        yield app, sidecar


def is_served(host):
    return "ping" in attempt(f"{host.prefix} {CLIENT} socat -t 5 - TCP:web.mesh:8080", stdin="ping\n").stdout


def apply_policy(host, rules):
    Path("policy.yaml").write_text(f"mesh-policy: 1\nunmatched: configs\nrules: [{rules}]\n")
    host.run("mesh policy apply policy.yaml")


def calls_and_policy(host, engine):
    with pair(engine) as (app, sidecar):
        status = run(f"{engine} exec {sidecar} cat /proc/self/status /proc/self/mounts")
        for default in ("Seccomp:\t2", "CapEff:\t0000000000000000", "/proc/sys proc ro"):
            expect(default in status, f"the container lacks the default {default!r}")
        with inbound(host) as incoming, Connection(f"{engine} exec -i {app}") as outgoing:
            expect((incoming.server, outgoing.server) == (app, "machine"), "the wrong server has answered")
            try:
                apply_policy(host, "{deny: {from: shop/client, to: shop/web}}")
                incoming.expect_cut()
                outgoing.echo()
                apply_policy(host, "{deny: {from: shop/web, to: shop/db}}")
                outgoing.expect_cut()
            finally:
                apply_policy(host, "")
        expect_no_token(host, [logs(sidecar, engine), run(f"{engine} inspect {sidecar}")])


def docker_calls_and_policy(host):
    calls_and_policy(host, "docker")


def docker_compose_order(host):
    """The application runs only while its sidecar is ready, and a token that is replaced by a rename takes effect."""
    with project() as (app, sidecar):
        both_ways(host, f"docker exec -i {app}")
        expect(run(f"docker inspect -f {{{{.State.Health.Status}}}} {sidecar}") == "healthy", "it isn't healthy")
        expect_no_token(host, [logs(sidecar), run(f"docker inspect {sidecar}"), run(f"{COMPOSE} config")])
        expect("shop/db:5432/tcp at 127.0.0.2:5432" in logs(sidecar), f"the address isn't printed: {logs(sidecar)}")
        metrics = run(f"docker exec {app} wget -qO- http://127.0.0.1:9464/metrics")
        expect("# TYPE mesh_" in metrics and "shop/db" in metrics, f"the call isn't counted: {metrics[:2000]}")
        with inbound(host) as transfer:
            token = host.invite_guests()
            until("the guest to use the new token", lambda: token in host.run("mesh hosts --guests --json"))
            transfer.echo(blocks=128)
        run(f"{COMPOSE} stop --timeout 2")
        ends = [run(f"docker inspect -f {{{{.State.FinishedAt}}}} {name}") for name in (app, sidecar)]
        expect(ends == sorted(ends), f"the sidecar has ended before the application: {ends}")
        expect(run(f"docker wait {sidecar}") == "0", f"the sidecar has failed: {logs(sidecar)}")


def docker_restarts(host):
    for containers in (project, pair):
        with containers() as (app, sidecar):
            commands = [[f"restart {sidecar}"], [f"kill {sidecar}", f"wait {sidecar}", f"start {sidecar}"]]
            for steps in commands + [[f"restart {app}"]] * (containers is project):
                for step in steps:
                    run(f"docker {step}")
                wait_ready(sidecar)
                until("the application", lambda: ":8080" in run(f"docker exec {app} netstat -ltn"))
                both_ways(host, f"docker exec -i {app}")


def docker_cancelled_token(host):
    token = host.invite_guests()
    with pair() as (app, sidecar):
        try:
            with inbound(host) as incoming, Connection(f"docker exec -i {app}") as outgoing:
                host.run(f"mesh invite --cancel {token}")
                incoming.expect_cut()
                outgoing.expect_cut()
            expect(not succeeds(f"docker exec {sidecar} mesh-launch --ready"), "a revoked guest is ready")
            expect(not is_served(host), "a guest of a cancelled token still answers")
            refused = attempt(f"docker run --rm {secret()} {BESIDE}")
            expect(refused.returncode != 0 and "token" in refused.stderr, f"a new guest isn't refused: {refused}")
            expect_no_token(host, [refused.stdout, refused.stderr, logs(sidecar)])
        finally:
            host.invite_guests()
        # The sidecar still has its certificate of the cancelled token.
        run(f"docker restart {sidecar}")
        wait_ready(sidecar)
        both_ways(host, f"docker exec -i {app}")


def docker_second_signal(host):
    with pair() as (_, sidecar), inbound(host) as connection:
        run(f"docker kill --signal TERM {sidecar}")
        until("the drain to begin", lambda: not succeeds(f"docker exec {sidecar} mesh-launch --ready"))
        connection.echo()
        run(f"docker kill --signal TERM {sidecar}")
        # The drain alone would take 25 s.
        run(f"docker wait {sidecar}", timeout=15)
        connection.expect_cut()


def docker_other_users(host):
    for user in ("0", "123456:0"):
        with pair(options=f"--user {user} {RESTRICTED}") as (app, _):
            both_ways(host, f"docker exec -i {app}")


def docker_two_networks(host):
    """docker isolates its networks from each other, so a host has to relay between these guests."""
    os.mkdir("secrets/client")
    Path("secrets/client/mesh-token").write_text(host.run("mesh invite --guests --may-run shop/client"))
    arguments = "--name shop/client --call web:8080"
    with project(), container(f"{secret('client')} {MESH} {arguments}") as client:
        wait_ready(client)
        with Connection(f"docker run --rm -i --network container:{client} {WEB}", "127.0.0.2:8080") as connection:
            connection.echo(blocks=32)


def docker_forward(_):
    with pair() as (app, sidecar):
        run(f"docker exec --detach {sidecar} mesh forward --as shop/web 15432:shop/db:5432")
        until("the forwarded port", lambda: ":15432" in run(f"docker exec {app} netstat -ltn"))
        with Connection(f"docker exec -i {app}", "127.0.0.1:15432") as connection:
            expect(connection.server == "machine", "the wrong server has answered")


def full_launch(host, engine, settings):
    server = SERVER.format(port=9000, script="web/bin/answer").replace("127.0.0.1", host.address)
    outside = start("outside", f"{host.prefix} {server}")
    options = f"{RESTRICTED} {settings} {secret()}"
    try:
        with container(f"{options} {FULL} {SIDECAR} --consistency eventual -- {WEB_SERVER}", engine) as name:
            wait_ready(name, engine)
            inside = f"{engine} exec -i {name} mesh exec shop/web --"
            both_ways(host, inside, "db.mesh:5432")
            expect(run(f"{inside} socat -t 30 - TCP:state.mesh:6379", stdin="PING\r\n") == "+PONG", "no state")
            expect(not succeeds(f"{inside} socat - TCP:{host.address}:9000"), "egress isn't guarded")
            expect(not succeeds(f"{inside} grep -q . /run/secrets/mesh-token"), "the program can read the token")
        launch = f"{FULL} --name shop/web --egress {host.address}:9000 --"
        with Connection(f"{engine} run --rm -i {options} --device /dev/net/tun {launch}", f"{host.address}:9000"):
            pass
    finally:
        outside.terminate()
        outside.wait()


def docker_full_launch(host):
    full_launch(host, "docker", f"{PROFILE} {UNMASKED}")


def expect_advice(command, arguments, *words, code=125):
    done = attempt(f"{command} --rm {secret()} {FULL} --name shop/web {arguments} -- true")
    expect(done.returncode == code and all(word in done.stderr for word in words), f"expected {words}: {done}")


def docker_missing_settings(host):
    expect_advice("docker run", "", "seccomp", "--beside")
    for seccomp in (PROFILE, "--security-opt seccomp=unconfined"):
        expect_advice(f"docker run {seccomp}", "", "systempaths=unconfined", "--beside")
    # As on a host, a launch without the device warns, and runs without egress.
    expect_advice(f"docker run {PROFILE} {UNMASKED}", f"--egress {host.address}:9000", "--device /dev/net/tun", code=0)


@functools.cache
def provide_podman():
    if not shutil.which("podman"):
        raise Unavailable("podman isn't installed (Scripts/dependencies long)")
    for image in (MESH, WEB, FULL):
        run(f"podman pull docker-daemon:{image}:latest", timeout=600)


def podman_calls_and_policy(host):
    provide_podman()
    calls_and_policy(host, "podman")


def podman_full_launch(host):
    provide_podman()
    full_launch(host, "podman", "--security-opt unmask=ALL")
    expect_advice("podman run", "", "unmask", "--beside")


BRIEF = [docker_calls_and_policy, docker_compose_order]
ALL = [*BRIEF, docker_restarts, docker_cancelled_token, docker_second_signal, docker_other_users, docker_forward,
       docker_two_networks, docker_full_launch, docker_missing_settings, podman_calls_and_policy, podman_full_launch]
