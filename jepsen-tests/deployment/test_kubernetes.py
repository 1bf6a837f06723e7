"""The manifest's pods, and the huntctl commands of docs/operating/kubernetes.md."""

import re
import shutil
import signal
import socket
import string
import struct
import threading

import yaml
from engine import GATEWAY, REPOSITORY, Container, run, samples, until

MANIFEST = (REPOSITORY / "cluster-configs/deploy/kubernetes.yaml").read_text()
OBJECTS = {item["kind"]: item for item in yaml.safe_load_all(MANIFEST)}
STATEFUL_SET = OBJECTS["StatefulSet"]["spec"]
POD = STATEFUL_SET["template"]["spec"]
[NODE] = POD["containers"]
DOMAIN = f"{STATEFUL_SET['serviceName']}.{OBJECTS['Service']['metadata']['namespace']}.svc"
FIRST = STATEFUL_SET["ordinals"]["start"]
NAMES = [f"huntlog-{FIRST + number}" for number in range(STATEFUL_SET["replicas"])]
COMMANDS = "".join(samples("kubernetes.md", "console")).replace("\\\n", "")


def documented(pattern):
    variables = {}
    for name, value in re.findall(r"^(\w+)=(.*)", COMMANDS, re.MULTILINE):
        variables[name] = string.Template(value).safe_substitute(variables)
    return string.Template(re.search(pattern, COMMANDS)[1]).substitute(variables).split()


class Kubernetes:
    """Does the work of the kubelet and of the cluster's DNS."""

    def __init__(self, image, directory):
        self.image, self.directory, self.pods = image, directory, {}
        resolver = (
            f"nameserver {GATEWAY}\nsearch svc.cluster.local cluster.local\noptions ndots:5\n"
        )
        (image.root / "etc/resolv.conf").write_text(resolver)
        self.dns = socket.socket(type=socket.SOCK_DGRAM)
        self.dns.bind((GATEWAY, 53))
        threading.Thread(target=self.serve_names, daemon=True).start()

    def serve_names(self):
        while True:
            query, sender = self.dns.recvfrom(512)
            end = query.index(0, 12)
            name = re.sub(rb"[\x01-\x1f]", b".", query[13:end]).decode()
            pod = self.pods.get(name.removesuffix(f".{DOMAIN}.cluster.local"))
            record = b""
            if pod and query[end + 2] == 1:  # An A record.
                record = struct.pack("!3HIH", 0xC00C, 1, 1, 5, 4) + socket.inet_aton(pod.address)
            header = struct.pack("!5H", 0x8180 if pod else 0x8183, 1, bool(record), 0, 0)
            self.dns.sendto(query[:2] + header + query[12 : end + 5] + record, sender)

    def volume(self, name, files=None, mode=0o644):
        path = self.directory / "volumes" / name
        path.mkdir(parents=True, exist_ok=True)
        shutil.chown(path, group=POD["securityContext"]["fsGroup"])
        path.chmod(0o2775)
        for file, text in (files or {}).items():
            (path / "new").write_text(text)
            (path / "new").chmod(mode)
            (path / "new").rename(path / file)
        return path

    def upload_certs(self):
        patterns = documented(r"--from-file=%s' (.*)\)")
        files = [file for pattern in patterns for file in self.directory.glob(pattern)]
        [secret] = [volume for volume in POD["volumes"] if "secret" in volume]
        texts = {file.name: file.read_text() for file in files}
        self.volume(secret["name"], texts, secret["secret"]["defaultMode"])

    def start(self, name):
        variables = {}

        def expand(text):
            return re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], text)

        for variable in NODE["env"]:
            if variable.get("valueFrom") == {"fieldRef": {"fieldPath": "metadata.name"}}:
                variables[variable["name"]] = name
            else:
                variables[variable["name"]] = expand(variable["value"])
        mounts = {}
        for mount in NODE["volumeMounts"]:
            volume = mount["name"] if mount.get("readOnly") else f"{mount['name']}-{name}"
            mounts[mount["mountPath"]] = self.volume(volume)
        self.pods[name] = Container(self.image, mounts, list(map(expand, NODE["args"])), variables)

    def probe(self, name, kind, status="200"):
        get = NODE[kind]["httpGet"]
        [port] = [port["containerPort"] for port in NODE["ports"] if port["name"] == get["port"]]
        url = f"{get['scheme']}://{self.pods[name].address}:{port}{get['path']}"

        def attempt():
            assert run("curl", "-ksSo/dev/null", "-w%{http_code}", url) == status

        until(attempt)

    def ctl(self, *arguments):
        pod, _, *command = documented(r'exec \S+ (.*) "\$@"')
        return until(lambda: self.pods[pod].exec(*command, *arguments))

    def await_health(self):
        for name in NAMES:
            self.probe(name, "readinessProbe")
        assert "healthy: 3 nodes" in self.ctl("cluster", "health")


def test_the_cluster_survives_new_addresses_and_a_lost_volume(image, tmp_path):
    cluster = Kubernetes(image, tmp_path)
    run(*documented("(huntctl cert init.*)"), cwd=tmp_path)
    cluster.upload_certs()
    cluster.volume("config", OBJECTS["ConfigMap"]["data"])

    # A pod without a quorum is not ready, but must not be restarted.
    cluster.start(NAMES[0])
    cluster.probe(NAMES[0], "startupProbe")
    cluster.probe(NAMES[0], "livenessProbe")
    cluster.probe(NAMES[0], "readinessProbe", "503")
    for name in NAMES[1:]:
        cluster.start(name)
    cluster.await_health()
    cluster.ctl("play", "--hunt", "pier", "--ledger", "/tmp/ledger")

    # A rollout, and then a crash of all pods.
    for name in reversed(NAMES):
        assert cluster.pods[name].stop() == 0
        cluster.start(name)
        cluster.probe(name, "readinessProbe")
    for pod in cluster.pods.values():
        pod.stop(signal.SIGKILL)
    for name in NAMES:
        cluster.start(name)
    cluster.await_health()

    # With an empty volume and its old id, the node refuses to run.
    cluster.pods["huntlog-2"].stop(signal.SIGKILL)
    shutil.rmtree(cluster.volume("data-huntlog-2"))
    cluster.start("huntlog-2")
    assert cluster.pods["huntlog-2"].process.wait(60) == 4

    run(*documented("(huntctl cert issue.*)"), cwd=tmp_path)
    cluster.upload_certs()
    cluster.volume("config", yaml.safe_load(samples("kubernetes.md", "yaml")[-1]))
    shutil.rmtree(cluster.volume("data-huntlog-2"))
    cluster.start("huntlog-2")
    cluster.ctl(*documented("ctl (member replace.*);"))
    cluster.await_health()
    assert "content equal, digests equal" in cluster.ctl("verify", "--ledger", "/tmp/ledger")
    assert [pod.stop() for pod in cluster.pods.values()] == [0, 0, 0]
