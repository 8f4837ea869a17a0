"""The checks of deployment.yaml, in a namespace that enforces the Restricted Pod Security Standard."""

import functools
import json
import time
from pathlib import Path

import cluster
from calls import both_ways, expect_no_token, inbound, load
from images import WEB_SERVER
from world import EXAMPLES, KUBERNETES, TOKEN_FILE, Unavailable, attempt, expect, run, start, succeeds, until

APPLY = f"kubectl apply --warnings-as-errors --validate=strict -f '{EXAMPLES}/deployment.yaml'"


@functools.cache
def provide_control_plane():
    if not (KUBERNETES / "kubelet").exists():
        raise Unavailable("Kubernetes isn't installed (Scripts/test-tools kubernetes)")
    cluster.start_control_plane()


@functools.cache
def provide_deployment():
    provide_control_plane()
    cluster.start_node()
    run(f"kubectl create secret generic mesh-token --from-file={TOKEN_FILE}")
    run(APPLY)
    run("kubectl rollout status deployment/web")


def pods():
    return set(run("kubectl get pods -o jsonpath={.items[*].metadata.name}").split())


def kubernetes_admission(_):
    provide_control_plane()
    spec = json.loads(run(f"{APPLY} --dry-run=server -o json"))["spec"]["template"]["spec"]
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "trial"}, "spec": spec}
    run("kubectl create --dry-run=server -f -", stdin=json.dumps(pod))
    del spec["initContainers"][0]["securityContext"]["capabilities"]
    control = attempt("kubectl create --dry-run=server -f -", stdin=json.dumps(pod))
    expect(control.returncode != 0 and "violates PodSecurity" in control.stderr, f"the control passes: {control}")


def kubernetes_calls(host):
    provide_deployment()
    expect(len(pods()) == 2, "the Deployment doesn't have two Pods")
    for pod in pods():
        both_ways(host, f"kubectl exec -i {pod} -c app --")
        expect_no_token(host, [run(f"kubectl logs {pod} -c mesh"), run("kubectl get pods,events -o yaml")])


def kubernetes_sidecar_restart(host):
    """The new sidecar finds the former one's files in the emptyDir."""
    provide_deployment()
    pod = min(pods())
    attempt(f"kubectl exec {pod} -c mesh -- sh -c 'kill -TERM 1'")
    for field in ("restartCount}=1", "ready}=true"):
        run(f"kubectl wait pod/{pod} --timeout 100s --for jsonpath={{.status.initContainerStatuses[0].{field}")
    both_ways(host, f"kubectl exec -i {pod} -c app --")


def roll_out(host, command):
    provide_deployment()
    old = pods()
    with load(host, interval=0.05) as calls:
        until("the first call", calls)
        with inbound(host) as transfer:
            run(command)
            probe = f"kubectl exec {transfer.server} -c mesh -- mesh-launch --ready"
            until("the drain to begin", lambda: not succeeds(probe))
            transfer.echo(blocks=128)
        run("kubectl rollout status deployment/web")
        until("the old Pods to end", lambda: not old & pods())
        until("both new Pods to answer", lambda: pods() <= {detail for _, _, detail in calls()})
        results = calls()
    lost = [result for result in results if result[1] != "ok"]
    print(f"  the rollout lost {len(lost)} of {len(results)} calls")
    expect(not lost, f"calls were lost: {lost[:5]}")


def kubernetes_rolling_restart(host):
    roll_out(host, "kubectl rollout restart deployment/web")


def kubernetes_slow_application(host):
    """Each new sidecar is ready seconds before its application listens."""
    app = {"name": "app", "command": ["sh", "-c", f"sleep 3; exec {WEB_SERVER}"]}
    patch = {"spec": {"template": {"spec": {"containers": [app]}}}}
    roll_out(host, f"kubectl patch deployment/web --patch '{json.dumps(patch)}'")


def kubernetes_outgoing_calls(host):
    """The application calls its database until it exits, and once more in its SIGTERM handler."""
    script = f"""{WEB_SERVER} &
        call() {{ echo ping | socat -t 5 - TCP:db:5432 | grep -q ping && echo "$1 ok" || echo "$1 failed"; }}
        trap 'sleep 1; call last; exit' TERM
        while :; do call regular; sleep 0.1; done"""
    patch = {"spec": {"template": {"spec": {"containers": [{"name": "app", "command": ["sh", "-c", script]}]}}}}
    Path("patch.json").write_text(json.dumps(patch))
    roll_out(host, "kubectl patch deployment/web --patch-file patch.json")
    followers = {pod: start(pod, f"kubectl logs --follow {pod} -c app") for pod in pods()}
    roll_out(host, "kubectl rollout restart deployment/web")
    for pod, follower in followers.items():
        follower.wait(60)
        lines = Path(f"logs/{pod}.log").read_text().splitlines()
        print(f"  {pod} made {len(lines)} outgoing calls")
        expect(set(lines) == {"regular ok", "last ok"}, f"outgoing calls were lost: {set(lines)}")


def kubernetes_idle_pod(_):
    provide_deployment()
    pod, begun = min(pods()), time.monotonic()
    run(f"kubectl delete pod {pod}")
    seconds = time.monotonic() - begun
    print(f"  an idle Pod ended after {seconds:.1f} s")
    # The hook's timeout is 25 s, and the margin allows for a loaded machine.
    expect(seconds < 20, "the Pod has waited for a timeout")


ALL = [kubernetes_admission, kubernetes_calls, kubernetes_sidecar_restart, kubernetes_rolling_restart,
       kubernetes_slow_application, kubernetes_outgoing_calls, kubernetes_idle_pod]
