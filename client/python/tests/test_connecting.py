import shutil
import socket
import textwrap

import pytest
from nodes import Nodes

import huntlog
from huntlog import events


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    """A node that requires TLS. It knows the certificate `admin` and the token `viewer`."""
    flags = ["--tls-cert=certs/node1.pem", "--tls-key=certs/node1.key", "--tls-ca=certs/ca.pem"]
    node = Nodes(tmp_path_factory.mktemp("tls"), 1, 1, [*flags, "--security-access-file=access"])
    node.ctl("cert", "init", "--node", "1=127.0.0.1")
    viewer = '[[identity]]\nname = "viewer"\nroles = ["reader"]\n'
    access = (node.directory / "certs/access.toml").read_text()
    (node.directory / "access").write_text(access + viewer)
    node.ctl("token", "new", "viewer", "--access", "access", "--out", "viewer.token")
    node.ctl_flags = [flag.replace("node1", "admin") for flag in flags]
    with node:
        yield node


def test_context_certificate_and_token(secure, monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    secure.ctl("context", "add", "secure", "--session-prefix", "mine-")
    # As pasted into an editor on Windows.
    for file in (secure.directory / it for it in ("certs/admin.key", "viewer.token")):
        file.write_text(textwrap.indent(file.read_text(), "  "), "utf-8-sig", newline="\r\n")
    created = events.hunt_created("pier", {"clues": [{"id": "a", "answers": ["b"]}]})
    with huntlog.Client() as admin:
        assert admin.producer().append(created)[0].accepted
    with huntlog.Client(context="secure", token_file=secure.directory / "viewer.token") as viewer:
        assert next(viewer.read()).session.startswith("mine-")
        with pytest.raises(huntlog.NotApplied, match="FORBIDDEN"):
            viewer.producer().append(created)
    with huntlog.Client(token="wrong") as stranger, pytest.raises(huntlog.NotApplied) as raised:
        stranger.producer().append(created)
    assert raised.value.reason == "UNAUTHENTICATED"
    # Explicit endpoints do not get the current context's credentials.
    with huntlog.Client(secure.endpoints) as plain, pytest.raises(huntlog.Error, match="tls_ca"):
        plain.hunt("pier")


def test_failed_handshake_names_its_cause(secure, nodes, monkeypatch):
    monkeypatch.chdir(secure.directory / "certs")
    secure.ctl("cert", "init", "--node", "1=127.0.0.1", "--dir", "other")
    for endpoints, ca, cert, key, advice in [
        (nodes.endpoints, "ca.pem", None, None, "uses TLS"),
        (secure.endpoints, "../other/ca.pem", None, None, "certificate from tls_ca"),
        (secure.endpoints, "ca.pem", "admin.pem", "node1.key", "key of tls_cert"),
    ]:
        client = huntlog.Client(endpoints, tls_ca=ca, tls_cert=cert, tls_key=key)
        with client, pytest.raises(huntlog.Error, match=f"^TLS_REFUSED: .*{advice}"):
            client.hunt("pier")


def test_node_of_another_cluster_gets_no_write(tmp_path):
    for name in "ab":
        (tmp_path / name).mkdir()
    with Nodes(tmp_path / "a", 1) as own, Nodes(tmp_path / "b", 1) as other:
        with huntlog.Client([own.endpoints, other.endpoints]) as client:
            client.locate("pier")
            own.kill(1)
            with pytest.raises(huntlog.Error, match="DEADLINE"):
                client.producer().append(events.hunt_started("pier"), timeout=0.5)
        assert "python-" not in other.ctl("session", "list")


def test_replaced_cluster_is_refused_at_once(tmp_path):
    with Nodes(tmp_path, 1) as node, huntlog.Client(node.endpoints, timeout=30) as client:
        client.locate("pier")
        node.kill(1)
        shutil.rmtree(tmp_path / "data1")
        node.heal()
        with pytest.raises(huntlog.NotApplied) as raised:
            client.producer().append(events.hunt_started("pier"))
        assert raised.value.reason == "WRONG_CLUSTER"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('\ufeffcurrent = "a"\ncontexts.a.tls-ca = "ca.pem"', "'tls-ca' is unknown"),
        ('current = "a"\ncontexts.a.endpoints = [7650]', "not text"),
        ("contexts = 1", "the table"),
        ("current", "line 1|end of document"),
    ],
)
def test_bad_contexts_file(monkeypatch, tmp_path, text, message):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    (tmp_path / "huntlog").mkdir()
    (tmp_path / "huntlog/contexts.toml").write_text(text, "utf-8")
    with pytest.raises(ValueError, match=f"contexts.toml.*({message})"):
        huntlog.Client()


def test_write_without_a_connection_is_not_applied():
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        client = huntlog.Client(f"127.0.0.1:{closed.getsockname()[1]}", timeout=0.5)
        with client, pytest.raises(huntlog.NotApplied, match="DEADLINE"):
            client.producer().append(events.hunt_started("pier"))


@pytest.mark.parametrize(
    ("endpoints", "options", "message"),
    [
        ("http://node:1", {}, "host:port"),
        ([], {}, "empty"),
        ("node.invalid:1", {"token": "secret"}, "only over TLS"),
        ("localhost:1", {"token": "two words"}, "one word"),
        ("localhost:1", {"tls_cert": "a.pem"}, "tls_key"),
        ("localhost:1", {"tls_ca": __file__}, "PEM format"),
        ("localhost:1", {"token_file": "hlt_secret"}, "takes a path"),
        ("localhost:1", {"context": "missing"}, "no context"),
        ("localhost:1", {"timeout": 0}, "positive"),
    ],
)
def test_bad_settings_fail_before_any_call(endpoints, options, message):
    with pytest.raises(ValueError, match=message):
        huntlog.Client(endpoints, **options)
