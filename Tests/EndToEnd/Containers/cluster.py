"""A Kubernetes cluster of one node: etcd, the control plane, a kubelet, and containerd with a NAT bridge."""

import json
import os
import secrets
from pathlib import Path

from images import MESH, PAUSE, WEB
from world import MACHINE_ADDRESS, run, start, succeeds, until

SOCKET = "/run/cri/containerd.sock"
CONTAINERD = f"""version = 2
root = "/var/lib/cri"
state = "/run/cri"
grpc.address = "{SOCKET}"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE}"
restrict_oom_score_adj = true
cni = {{bin_dir = "/usr/lib/cni", conf_dir = "/run/cri/cni"}}
"""
NETWORK = {"cniVersion": "1.0.0", "name": "pods", "plugins": [{
    "type": "bridge", "bridge": "pods", "isDefaultGateway": True, "ipMasq": True,
    "ipam": {"type": "host-local", "subnet": "10.80.0.0/24"}}]}
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
    "containerRuntimeEndpoint": f"unix://{SOCKET}", "volumePluginDir": "/run/cri/volumes",
    "authentication": {"anonymous": {"enabled": True}}, "authorization": {"mode": "AlwaysAllow"},
    "failSwapOn": False, "protectKernelDefaults": True, "oomScoreAdj": 0,
    "localStorageCapacityIsolation": False, "evictionHard": {"memory.available": "1Mi"}}
# The kubelet insists on these values. They have no namespace, so it gets copies, and the machine keeps its settings.
SYSCTLS = {
    "vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10, "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1000000, "kernel/keys/root_maxbytes": 25000000}


def start_control_plane():
    token = secrets.token_hex()
    Path("users.csv").write_text(f"{token},admin,admin,system:masters\n")
    run("openssl genrsa -out accounts.key 2048")
    start("etcd", "etcd --data-dir /var/lib/etcd")
    start("kube-apiserver", f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir /run/kubernetes
        --advertise-address {MACHINE_ADDRESS} --service-cluster-ip-range 10.81.0.0/24 --token-auth-file users.csv
        --authorization-mode RBAC --service-account-issuer https://machine --service-account-key-file accounts.key
        --service-account-signing-key-file accounts.key""")
    run(f"""kubectl config set-cluster test --server https://{MACHINE_ADDRESS}:6443
        --certificate-authority /run/kubernetes/apiserver.crt""")
    run(f"kubectl config set-credentials admin --token {token}")
    run("kubectl config set-context test --cluster test --user admin --namespace shop")
    run("kubectl config use-context test")
    until("the API server", lambda: succeeds("kubectl get --raw /readyz"), timeout=300)
    for name in ("kube-controller-manager", "kube-scheduler"):
        plugins = "--flex-volume-plugin-dir /run/cri/volumes" if "manager" in name else ""
        start(name, f"{name} --kubeconfig .kube/config --leader-elect=false --secure-port 0 {plugins}")
    run("kubectl create namespace shop")
    for mode in ("enforce", "warn"):
        run(f"kubectl label namespace shop pod-security.kubernetes.io/{mode}=restricted")
    until("the service account", lambda: succeeds("kubectl get serviceaccount default"))


def start_node():
    os.makedirs("/run/cri/cni")
    Path("/run/cri/cni/pods.conflist").write_text(json.dumps(NETWORK))
    Path("containerd.toml").write_text(CONTAINERD)
    Path("kubelet.json").write_text(json.dumps(KUBELET))
    # docker has set this chain's policy to DROP.
    run("iptables --policy FORWARD ACCEPT")
    start("containerd", "containerd --config containerd.toml")
    run(f"docker save -o /run/images.tar {MESH} {WEB} {PAUSE}", timeout=600)
    until("containerd", lambda: succeeds(f"ctr --address {SOCKET} version"))
    run(f"ctr --address {SOCKET} --namespace k8s.io images import /run/images.tar", timeout=600)
    covers = "".join(
        f"echo {value} >{Path(name).name}; mount --bind {Path(name).name} /proc/sys/{name}; "
        for name, value in SYSCTLS.items())
    start("kubelet", f"""unshare --mount --propagation unchanged sh -ec 'mount --make-private /proc; {covers}
        exec kubelet --kubeconfig .kube/config --config kubelet.json --node-ip {MACHINE_ADDRESS}'""")
    until("the node", lambda: succeeds("kubectl wait --for condition=Ready node/machine --timeout 5s"))
