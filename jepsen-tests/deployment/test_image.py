"""The image of scripts/image, run as docs/operating/containers.md describes."""

import shlex
import shutil
import ssl
import subprocess

import pytest
import yaml
from engine import GATEWAY, REPOSITORY, Container, run, samples, until

DOCUMENTED = shlex.split(samples("containers.md", "console")[0].replace("\\\n", ""))
ARGUMENTS = DOCUMENTED[DOCUMENTED.index("run", 2) :]
MEMBER = '{ id = 1, peer_address = "127.0.0.1:7651", client_address = "127.0.0.1:7650" }'
FLAGS = {
    "--security-insecure": "true",
    "--listen-client": "0.0.0.0:7650",
    "--node-id": "1",
    "--node-data-dir": "data",
    "--cluster-name": "dev",
    "--cluster-initial-members": f"[{MEMBER}]",
}
VARIABLES = {
    "HUNTLOG_" + flag[2:].replace("-", "__", 1).replace("-", "_").upper(): value
    for flag, value in FLAGS.items()
}


@pytest.fixture
def volume(image, tmp_path):
    """A new volume has the owner and the mode of the image's directory."""
    [path] = image.config["Volumes"]
    run("cp", "-a", f"{image.root}{path}", tmp_path / "volume")
    return {path: tmp_path / "volume"}


def publish(container):
    rules = f"""flush ruleset
        add table ip nat
        add chain ip nat output {{ type nat hook output priority -100; }}
        add rule ip nat output tcp dport 8650 dnat to {container.address}:7650
    """
    run("nft", "-f", "-", input=rules)
    return f"{GATEWAY}:8650"


def test_the_documented_node_works_through_a_mapped_port(image, volume):
    node = Container(image, volume, ARGUMENTS)
    address = publish(node)
    huntctl = ["huntctl", "--endpoints", address]
    assert "healthy: 1 node" in until(lambda: run(*huntctl, "cluster", "health"))
    doctor = subprocess.run([*huntctl, "doctor"], capture_output=True, text=True)
    assert "insecure" in doctor.stdout and "node_down" not in doctor.stdout
    run(*huntctl, "hunt", "create", "pier", "--file", REPOSITORY / "docs/organising/orchard.toml")
    assert node.stop() == 0

    node = Container(image, volume, ARGUMENTS)
    publish(node)
    assert "orchard" in until(lambda: run("curl", "-fsS", f"{address}/v1/hunts/pier"))
    form, *check = yaml.safe_load(samples("containers.md", "yaml")[0])["healthcheck"]["test"]
    assert form == "CMD" and "healthy" in until(lambda: node.exec(*check))
    assert node.stop() == 0


def test_the_default_command_points_to_the_sample(image, volume, capfd):
    assert Container(image, volume).process.wait(30) == 2
    assert f"`run --config {ARGUMENTS[-1]}`" in capfd.readouterr().err


def test_the_console_is_reached_from_outside_the_container(image, volume):
    node = Container(image, volume, ARGUMENTS)
    until(lambda: node.exec("huntctl", "cluster", "health"))
    command = samples("containers.md", "console")[1].split()[4:]
    console = subprocess.Popen(node.inside(*command), stdout=subprocess.PIPE, text=True)
    url = console.stdout.readline().strip()
    published = f"127.0.0.1:7640:{node.address}:7640"
    assert "Cluster" in run("curl", "-fsSL", "--cookie", "", "--connect-to", published, url)
    assert node.stop() == 0
    console.communicate()


def test_the_production_sample_runs_and_allows_a_backup(image, volume, tmp_path, capfd):
    etc, sample = tmp_path / "etc", REPOSITORY / "cluster-configs/three-machines"
    run("huntctl", "cert", "init", "--dir", etc / "certs", "--node", "1=127.0.0.1")
    shutil.copy(sample / "access.toml", etc / "certs")
    file = shutil.copy(sample / "node1.toml", etc / "node.toml")
    run("chown", "-R", image.config["User"], etc)
    mounts = volume | {"/etc/huntlog": etc}
    alone = {"HUNTLOG_CLUSTER__INITIAL_MEMBERS": f"[{MEMBER}]"}
    assert Container(image, mounts, variables=alone).process.wait(30) == 2
    assert "/var/lib/huntlog/certs/node1.pem: it cannot be read" in capfd.readouterr().err

    file.write_text(file.read_text().replace('"certs/', '"/etc/huntlog/certs/'))
    node = Container(image, mounts, variables=alone)
    files = {"ca": "ca.pem", "cert": "admin.pem", "key": "admin.key"}
    tls = [f"--tls-{flag}=/etc/huntlog/certs/{name}" for flag, name in files.items()]
    until(lambda: node.exec("huntctl", *tls, "cluster", "health"))
    node.exec("huntctl", *tls, "backup", "backup")
    assert node.stop() == 0


def test_the_default_command_runs_from_variables_as_any_user(image, volume):
    node = Container(image, volume, variables=VARIABLES, user="4242:4242")
    assert "healthy: 1 node" in until(lambda: node.exec("huntctl", "cluster", "health"))
    assert node.stop() == 0


def test_going_without_tls_has_to_be_explicit(image, volume, capfd):
    variables = {name: value for name, value in VARIABLES.items() if "INSECURE" not in name}
    assert Container(image, volume, variables=variables).process.wait(30) == 2
    assert "could connect without TLS" in capfd.readouterr().err


def test_the_default_command_reads_a_mounted_file(image, volume, tmp_path, capfd):
    run("huntlog-node", "config", "init", tmp_path / "etc/node.toml", *map("=".join, FLAGS.items()))
    mounts = volume | {"/etc/huntlog": tmp_path / "etc"}
    node = Container(image, mounts)
    assert "healthy: 1 node" in until(lambda: node.exec("huntctl", "cluster", "health"))
    assert node.stop() == 0

    # An unreadable file is an error, even if the variables would do.
    (tmp_path / "etc").chmod(0o700)
    assert Container(image, mounts, variables=VARIABLES).process.wait(30) == 2
    assert "/etc/huntlog/node.toml: error: cannot be read" in capfd.readouterr().err


def test_the_image_has_ca_certificates(image):
    trust = ssl.create_default_context(cafile=image.root / "etc/ssl/certs/ca-certificates.crt")
    assert trust.cert_store_stats()["x509_ca"] > 0
