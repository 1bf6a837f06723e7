"""Host names, with a stand-in for the system's resolver."""

import socket
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
from nodes import Nodes, until
from relay import Relay

import huntlog
from huntlog import _cluster, _limits, _loop, events


class Resolver:
    """Resolves a name to 127.0.0.1 unless `records` has it. It hangs while `responds` is clear."""

    def __init__(self):
        self.records, self.asked, self.responds = {}, Counter(), threading.Event()
        self.numeric = socket.getaddrinfo
        self.responds.set()

    def __call__(self, host, port, **options):
        is_silent = not self.responds.is_set()
        self.asked[host] += 1
        if is_silent:
            self.responds.wait()
        if not (addresses := self.records.get(host, ["127.0.0.1"])):
            raise socket.gaierror("no such name")
        options["flags"] = socket.AI_NUMERICHOST
        return [it for address in addresses for it in self.numeric(address, port, **options)]


@pytest.fixture
def dns(monkeypatch):
    monkeypatch.setattr(socket, "getaddrinfo", resolver := Resolver())
    yield resolver
    resolver.responds.set()


def named(addresses, host="node.test"):
    return addresses.replace("127.0.0.1", host)


def reconnect(client):
    """Makes a call on a new connection."""
    cluster = client._async._cluster
    for node in list(cluster._nodes.values()):
        _loop.get().call_soon_threadsafe(cluster._retire, node)
    return client.hunts()


def test_slow_look_up_outlives_its_attempts(nodes, dns):
    dns.responds.clear()
    with huntlog.Client(named(nodes.endpoints), timeout=30) as client:
        with pytest.raises(huntlog.NotApplied, match=r"DNS look-up of node\.test has not finished"):
            client.producer().append(events.hunt_started("pier"), timeout=2.5)
        assert dns.asked == {"node.test": 1}
        # Only the look-up in flight gets a response.
        first, dns.responds = dns.responds, threading.Event()
        first.set()
        client.hunts()


@pytest.mark.parametrize("is_silent", [True, False])
def test_last_good_addresses_outlast_an_outage(nodes, dns, is_silent):
    with huntlog.Client(named(nodes.addresses[1]), follow_leader=False, timeout=30) as client:
        client.hunts()
        dns.records["node.test"] = []
        if is_silent:
            dns.responds.clear()
        until(lambda: reconnect(client) and dns.asked["node.test"] >= (2 if is_silent else 3))
        reconnect(client)


def test_failover_to_members_that_were_never_called(nodes, hunt, dns, monkeypatch):
    leader, discover = nodes.leaders()[0], _cluster.Cluster._discover
    names = {it: named(it, f"node{n}.test") for n, it in nodes.addresses.items()}
    # The nodes cannot advertise these names, since they would ask the real resolver.
    monkeypatch.setattr(_cluster.Cluster, "_discover", lambda it, at: discover(it, names.get(at)))
    with huntlog.Client(names[nodes.addresses[leader]], timeout=30) as client:
        client.hunts()
        until(lambda: len(dns.asked) == 3)
        dns.responds.clear()
        nodes.kill(leader)
        assert client.producer().append(events.custom(hunt, "note"))[0].accepted


def test_moved_node_is_not_dialled_at_its_old_address(nodes, dns, monkeypatch):
    monkeypatch.setattr(_limits, "LOOKUP_PAUSE", (0, 0))
    monkeypatch.setattr(_limits, "LOOKUP_WAIT_AGAIN", 30)
    with (
        closing(Relay(nodes.addresses[1])) as old,
        closing(Relay(nodes.addresses[1], listen=named(old.address, "127.0.0.2"))) as new,
        huntlog.Client(named(old.address), follow_leader=False, timeout=30) as client,
    ):
        client.hunts()
        dns.records["node.test"], before = ["127.0.0.2"], old.connections
        reconnect(client)
        assert old.connections == before and new.connections


def test_silent_address_of_a_killed_leader_does_not_hold_calls(nodes, hunt, dns, monkeypatch):
    monkeypatch.setattr(_limits, "ATTEMPT_TIMEOUT", (200, 200))
    dns.records["node.test"], leader = ["127.0.0.2", "127.0.0.1"], nodes.leaders()[0]
    endpoints = [named(it) for it in (nodes.addresses[leader], *nodes.addresses.values())]
    with ExitStack() as stack, huntlog.Client(endpoints, follow_leader=False) as client:
        for address in nodes.addresses.values():
            stack.enter_context(socket.create_server(("127.0.0.2", int(address.split(":")[1]))))
        client.hunt(hunt)
        nodes.kill(leader)
        assert client.append(events.custom(hunt, "note"), key=hunt)[0].accepted


def test_failed_look_ups_back_off_and_are_named(nodes, dns, monkeypatch):
    monkeypatch.setattr(_limits, "LOOKUP_PAUSE", (0.05, 5))
    dns.records["node.test"] = []
    with huntlog.Client(named(nodes.endpoints), timeout=30) as client:
        with pytest.raises(huntlog.Error, match=r"look-up of node\.test has failed: no such name"):
            client.hunt("pier", timeout=1.4)
        assert dns.asked["node.test"] <= 4  # The first four pauses add up to 1.5 s.
        dns.records.clear()
        client.hunts()


def test_name_is_resolved_again_after_the_wrong_cluster(nodes, dns, tmp_path):
    with (
        Nodes(tmp_path, 1) as other,
        closing(Relay(nodes.addresses[1])) as old,
        closing(Relay(nodes.addresses[1], listen=named(old.address, "127.0.0.2"))) as new,
        huntlog.Client(named(old.address), follow_leader=False, timeout=30) as client,
        ThreadPoolExecutor() as pool,
    ):
        client.hunts()
        dns.responds.clear()
        old.target, dns.records["node.test"] = other.endpoints.split(":"), ["127.0.0.2"]
        call = pool.submit(reconnect, client)
        until(lambda: old.connections > 3 or call.done())
        dns.responds.set()
        assert call.result() and new.connections
        # If DNS confirms the address, the refusal is final.
        new.target = old.target
        with pytest.raises(huntlog.Error, match=r"^WRONG_CLUSTER"):
            reconnect(client)


def test_open_connection_to_the_wrong_cluster_is_dropped(nodes):
    with huntlog.Client(nodes.addresses[1], follow_leader=False) as client:
        client.hunts()
        # The node now refuses this connection's calls, as if a proxy had switched clusters.
        cluster = client._async._cluster
        other = cluster.id[:-1] + ("1" if cluster.id.endswith("0") else "0")
        cluster._choose(0).connection.headers[_cluster._ID_HEADER] = other
        client.hunts()


@pytest.mark.parametrize("addresses", [["::1", "127.0.0.1"], ["127.0.0.2", "127.0.0.1", "::1"]])
def test_every_address_is_tried(nodes, dns, addresses):
    dns.records["node.test"] = addresses
    with huntlog.Client(named(nodes.addresses[1]), follow_leader=False) as client:
        client.hunts()


def test_literals_take_no_look_up(nodes, dns):
    for host in ("127.0.0.1", "[::ffff:127.0.0.1]"):
        with huntlog.Client(named(nodes.endpoints, host)) as client:
            client.hunts()
    assert not dns.asked


def test_tls_verifies_the_name_and_not_its_address(dns, tmp_path):
    flags = ["--tls-cert=certs/node1.pem", "--tls-key=certs/node1.key", "--tls-ca=certs/ca.pem"]
    node = Nodes(tmp_path, 1, 1, [*flags, "--security-access-file=certs/access.toml"])
    node.ctl("cert", "init", "--node", "1=127.0.0.1,node.test")
    node.ctl_flags = [flag.replace("node1", "admin") for flag in flags]
    files = {"tls_ca": "ca.pem", "tls_cert": "admin.pem", "tls_key": "admin.key"}
    tls = {key: tmp_path / "certs" / it for key, it in files.items()}
    with node:
        with huntlog.Client(named(node.endpoints), **tls) as client:
            client.hunts()
        client = huntlog.Client(named(node.endpoints, "other.test"), **tls)
        with client, pytest.raises(huntlog.Error, match=r"^TLS_REFUSED: .*lists this address"):
            client.hunts()


def test_hung_look_up_delays_neither_close_nor_exit(python):
    program = """
import socket, threading, huntlog
huntlog._limits.LOOKUP_WAIT = 3600
asked = threading.Event()
socket.getaddrinfo = lambda *_, **__: asked.set() or threading.Event().wait()
with huntlog.Client("node.test:1", timeout=3600) as client:
    threading.Thread(target=client.hunts, daemon=True).start()
    assert asked.wait(20)
"""
    assert python(program).wait(60) == 0
