"""A real Kubernetes API server with its controllers, on loopback. It has no kubelet."""

import contextlib
import os
import secrets
import subprocess

from engine import run, until

ETCD = "etcd --unsafe-no-fsync"
API_SERVER = """kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir .
    --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --endpoint-reconciler-type none
    --token-auth-file tokens --service-account-issuer test --service-account-key-file key
    --service-account-signing-key-file key --service-cluster-ip-range 10.77.0.0/24"""
CONTROLLERS = """kube-controller-manager --kubeconfig kubeconfig --secure-port 0
    --leader-elect=false --controllers statefulset,disruption,serviceaccount,pvc-protection"""


def kubectl(line, *more, **options):
    return run("kubectl", "--namespace", "huntlog", *line.split(), *more, **options)


@contextlib.contextmanager
def control_plane(directory):
    assert os.getpid() == 1 or os.getppid() == 1, "run scripts/test.d/check-packages rollout"
    os.environ["KUBECONFIG"] = str(directory / "kubeconfig")
    token = secrets.token_hex()
    (directory / "tokens").write_text(f"{token},admin,admin,system:masters\n")
    run("openssl", "genrsa", "-out", directory / "key")
    authority = f"--certificate-authority={directory}/apiserver.crt"
    kubectl("config set-cluster test --server https://127.0.0.1:6443", authority)
    kubectl(f"config set-credentials admin --token {token}")
    kubectl("config set-context test --cluster test --user admin")
    kubectl("config use-context test")

    with contextlib.ExitStack() as servers:

        def start(line):
            server = servers.enter_context(subprocess.Popen(line.split(), cwd=directory))
            servers.callback(server.kill)

        start(ETCD)
        start(API_SERVER)
        until(lambda: kubectl("get --raw /readyz"))
        start(CONTROLLERS)
        yield
