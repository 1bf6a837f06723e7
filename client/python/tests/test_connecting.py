import asyncio
import shutil
import signal
import socket
import textwrap
from contextlib import ExitStack, closing, suppress
from itertools import islice
from pathlib import Path

import pytest
from nodes import Nodes, until
from relay import Relay

import huntlog
from huntlog import _cluster, _limits, events


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    """A node that requires TLS. It knows the certificate `admin` and the token `viewer`."""
    flags = ["--tls-cert=certs/node1.pem", "--tls-key=certs/node1.key", "--tls-ca=certs/ca.pem"]
    node = Nodes(tmp_path_factory.mktemp("tls"), 1, 1, [*flags, "--security-access-file=access"])
    node.ctl("cert", "init", "--node", "1=127.0.0.1")
    viewer = '[[identity]]\nname = "viewer"\nroles = ["reader"]\n'
    viewer += '[[identity]]\nname = "screen"\nroles = ["public"]\n'
    access = (node.directory / "certs/access.toml").read_text()
    (node.directory / "access").write_text(access + viewer)
    node.ctl("token", "new", "viewer", "--access", "access", "--out", "viewer.token")
    node.ctl("token", "new", "screen", "--access", "access", "--out", "screen.token")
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


def test_public_cursor_remembers_a_passed_freeze(secure, monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    secure.ctl("context", "add", "secure")
    definition = {"clues": [{"id": "a", "answers": ["b"]}]}

    def append(hunt, kind, fields="{}"):
        secure.ctl("event", "append", f'{{"hunt":"{hunt}","{kind}":{fields}}}')

    with huntlog.Client() as admin:
        for hunt in ("frozen", "other"):
            admin.producer().append(events.hunt_created(hunt, definition))
    append("frozen", "hunt_started")
    append("frozen", "scoreboard_frozen")
    append("frozen", "announced", '{"text":"withheld"}')
    append("other", "hunt_started")
    with huntlog.Client(token_file=secure.directory / "screen.token") as screen:
        with screen.subscribe(["frozen", "other"], start="earliest") as reader:
            seen = list(islice(reader, 5))
        assert seen[-1].event.hunt == "other"
        append("frozen", "scoreboard_thawed")
        with pytest.raises(huntlog.Error, match="OUT_OF_RANGE"):
            next(screen.subscribe(["frozen", "other"], start=reader.cursor))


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


def test_pem_text_is_accepted_and_never_shown(secure):
    names = {"tls_ca": "ca.pem", "tls_cert": "admin.pem", "tls_key": "admin.key"}
    pems = {key: (secure.directory / "certs" / it).read_text() for key, it in names.items()}
    with huntlog.Client(secure.endpoints, **pems | {"tls_ca": pems["tls_ca"].encode()}) as client:
        assert client.locate("pier") == 0
        key = pems["tls_key"]
        secret = key.split()[3]
        assert secret not in repr(client._async._cluster.config)
    for setting in ("tls_key", "tls_cert", "token_file"):
        for damaged in (key[:-20], secret, key.replace("\n", "\\n")):
            with pytest.raises(ValueError, match=setting) as raised:
                huntlog.Client(secure.endpoints, **pems | {setting: damaged})
            assert secret not in str(raised.value)


@pytest.fixture
def relays(nodes):
    with ExitStack() as stack:
        yield [stack.enter_context(closing(Relay(it))) for it in nodes.addresses.values()]


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 2 * _limits.LARGE_REQUEST_BYTES])
def test_dead_connections_to_healthy_nodes_cost_one_attempt(relays, hunt, monkeypatch, size):
    send, attempts = _cluster.Cluster.send, []

    def count(*arguments):
        attempts.append(arguments[3])
        return send(*arguments)

    with huntlog.Client([it.address for it in relays], follow_leader=False) as client:
        cluster = client._async._cluster
        for node in cluster._nodes.values():
            huntlog._loop.run(cluster.connect, 0, 10, node)
        producer, event = client.producer(), events.custom(hunt, "note", "x" * size)
        producer.append(event)
        subscription = client.subscribe(hunt)
        monkeypatch.setattr(_cluster.Cluster, "send", count)
        for _ in range(2):  # The first loss must not make the link pass for a slow one.
            for relay in relays:
                relay.lose_connections()
            attempts.clear()
            (outcome,) = producer.append(event)
            assert len(attempts) == 2
            assert next(subscription).offset == outcome.offset


@pytest.mark.slow
def test_short_timeouts_also_leave_a_dead_connection(relays, hunt):
    def succeeds():
        with suppress(huntlog.Error):
            return client.hunt(hunt, timeout=0.5)

    with huntlog.Client(relays[0].address, follow_leader=False) as client:
        client.hunt(hunt)
        relays[0].lose_connections()
        assert any(succeeds() for _ in range(20))


@pytest.mark.slow
def test_silent_advertised_addresses_get_no_call_during_an_election(nodes, hunt, monkeypatch):
    leader, tried = nodes.leaders()[0], set()
    follower = nodes.addresses[min(nodes.addresses.keys() - {leader})]
    reconnect, find = _cluster.Cluster._reconnect, _cluster.Cluster._find

    async def hang_unless_relayed(cluster, node, timeout):
        is_relayed = node.address == relay.address
        await (reconnect(cluster, node, timeout) if is_relayed else asyncio.Future())

    def note_choice(cluster, partition):
        tried.add((node := find(cluster, partition)).address)
        return node

    monkeypatch.setattr(_cluster.Cluster, "_reconnect", hang_unless_relayed)
    monkeypatch.setattr(_cluster.Cluster, "_find", note_choice)
    with closing(Relay(follower)) as relay, huntlog.Client(relay.address, timeout=30) as client:
        producer = client.producer()
        producer.append(events.custom(hunt, "note"))
        nodes.signal(signal.SIGSTOP, leader)
        producer.append(events.custom(hunt, "note"))
        assert tried == {relay.address} and len(client._async._cluster._nodes) == 4


def test_calls_move_to_the_leader_unless_that_is_turned_off(nodes, hunt):
    leader = nodes.addresses[nodes.leaders()[0]]
    follower = min(set(nodes.addresses.values()) - {leader})
    for follow_leader, expected in [(True, leader), (False, follower)]:
        with huntlog.Client(follower, follow_leader=follow_leader) as client:
            producer, cluster = client.producer(), client._async._cluster

            def chosen(producer=producer, cluster=cluster):
                producer.append(events.custom(hunt, "note"))
                return cluster._choose(0).address

            until(lambda expected=expected: chosen() == expected)
            assert len(cluster._nodes) == (3 if follow_leader else 1)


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


def test_single_node_does_not_hide_a_grown_cluster(nodes: Nodes, tmp_path: Path) -> None:
    with Nodes(tmp_path, 1) as emptied:
        with huntlog.Client([emptied.endpoints, *nodes.addresses.values()]) as client:
            client.producer().append(events.hunt_started("pier"))
        assert "python-" not in emptied.ctl("session", "list")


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
