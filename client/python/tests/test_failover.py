"""Calls leave a failed leader because of the election. No attempt times out in these tests."""

import asyncio
import queue
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
from nodes import Nodes, until
from relay import Relay

import huntlog
from huntlog import _cluster, _limits, _stream, events
from huntlog.v1.admin_service_pb2 import PartitionLeader


@pytest.fixture(autouse=True)
def _no_timeouts(monkeypatch):
    monkeypatch.setattr(_limits, "ATTEMPT_TIMEOUT", (200, 200))
    monkeypatch.setattr(_limits, "STREAM_SILENCE", 200)
    monkeypatch.setattr(_limits, "CONNECTION_SILENCE", 200)


def leader_first(nodes, partition=0):
    leader = nodes.leaders()[partition]
    return leader, [nodes.addresses[n] for n in sorted(nodes.addresses, key=lambda n: n != leader)]


def test_every_kind_of_call_leaves_a_frozen_leader(nodes, new_hunt, payloads):
    hunt = new_hunt(1)
    leader, endpoints = leader_first(nodes, 1)
    with ThreadPoolExecutor(5) as pool, ExitStack() as stack:
        session, key, read, follow, work = (
            stack.enter_context(huntlog.Client(endpoints, follow_leader=False)) for _ in range(5)
        )
        work.create_group(hunt, hunts=hunt, lease=120)
        worker, handled = work.worker(hunt), queue.Queue()
        stack.callback(pool.submit(worker.run, handled.put).result)
        stack.callback(worker.stop)
        producer = session.producer()
        producer.append(events.custom(hunt, "note", "before"))
        before = handled.get(timeout=30).events[0].offset
        # The second of these is idle while its client leaves the node.
        subscriptions = [follow.subscribe(hunt), follow.subscribe(hunt)]
        key.locate(hunt)
        read.hunt(hunt)

        nodes.signal(signal.SIGSTOP, leader)
        for call in [
            producer.submit(events.custom(hunt, "note", "session")),
            pool.submit(key.append, events.custom(hunt, "note", "key"), key=hunt),
            pool.submit(read.hunt, hunt),
            pool.submit(lambda: [next(it) for it in subscriptions]),
        ]:
            call.result(10)
        until(lambda: handled.get(timeout=10).events[-1].offset > before)
    assert sorted(payloads(hunt)) == ["before", "key", "session"]


def test_first_call_leaves_silent_endpoints(nodes, hunt):
    async def call(endpoints):
        async with huntlog.AsyncClient(endpoints) as client:
            await asyncio.gather(*(client.hunt(hunt) for _ in range(3)))

    with socket.create_server(("127.0.0.1", 0)) as a, socket.create_server(("127.0.0.1", 0)) as b:
        silent = [f"127.0.0.1:{it.getsockname()[1]}" for it in (a, b)]
        asyncio.run(call([*silent, *nodes.addresses.values()]))
    # One of two endpoints is no majority, but it names the other as a member.
    nodes.signal(signal.SIGSTOP, 1)
    asyncio.run(call([nodes.addresses[1], nodes.addresses[2]]))


def test_first_append_goes_to_the_leader(nodes, new_hunt, monkeypatch):
    hunt, used, send = new_hunt(1), [], _cluster.Cluster.send

    def note_node(cluster, node, *rest):
        used.append(node.id)
        return send(cluster, node, *rest)

    monkeypatch.setattr(_cluster.Cluster, "send", note_node)
    monkeypatch.setattr(_limits, "WATCH_AFTER", 200)
    leader, endpoints = leader_first(nodes, 1)
    with huntlog.Client(endpoints[::-1]) as client:
        client.append(events.custom(hunt, "note"), key=hunt)
    # A busy machine can cause real elections.
    assert used[-1] in (leader, nodes.leaders()[1])


def test_slow_first_contact_does_not_adopt_another_cluster(nodes, hunt, tmp_path):
    with (
        Nodes(tmp_path, 1) as other,
        ThreadPoolExecutor() as pool,
        huntlog.Client([nodes.addresses[1], other.endpoints], timeout=30) as client,
    ):
        nodes.signal(signal.SIGSTOP, 1)
        call, cluster = pool.submit(client.hunt, hunt), client._async._cluster
        until(lambda: cluster.id or cluster._failover._cluster_ids)
        nodes.signal(signal.SIGCONT, 1)
        call.result()


def test_slow_leader_gets_each_request_once(nodes, hunt, intercept, monkeypatch):
    _, (leader, *others) = leader_first(nodes)
    with (
        closing(Relay(leader)) as relay,
        huntlog.Client([relay.address, *others], follow_leader=False) as client,
    ):
        with monkeypatch.context() as patch:
            patch.setattr(_limits, "WATCH_AFTER", 200)
            client.locate(hunt)
        known = client._async._cluster._nodes
        terms = sum(known[relay.address].terms.values())
        relay.rate, sent = 10_000, intercept(lambda _, send: send())
        for n in range(3):
            client.append(events.custom(hunt, "note", "x" * 4000), key=f"{hunt}/{n}")
        # A busy machine can cause real elections.
        elections = until(lambda: sum(known[others[0]].terms.values())) - terms
        assert elections or (len(sent), relay.connections) == (3, 1)


def test_transfer_moves_only_its_partitions_attempts(nodes, new_hunt, monkeypatch):
    hunts, opened, open_stream = [new_hunt(0), new_hunt(1)], [], _stream.Stream.__init__

    def note_stream(stream, cluster, node, partition, *rest):
        opened.append(partition)
        open_stream(stream, cluster, node, partition, *rest)

    def transfer(partition):
        successor = nodes.leaders()[partition] % 3 + 1
        nodes.ctl("leader", "transfer", f"--partition={partition}", f"--to={successor}")

    monkeypatch.setattr(_stream.Stream, "__init__", note_stream)
    monkeypatch.setattr(_limits, "PROGRESS_INTERVAL", 0)
    monkeypatch.setattr(_limits, "REPORT_LAG", 0.5)
    # A subscription to all partitions counts as an attempt in partition 0.
    _, endpoints = leader_first(nodes, 0)
    with ThreadPoolExecutor() as pool, huntlog.Client(endpoints) as client:
        cluster = client._async._cluster
        node = cluster._nodes[endpoints[0]]
        monkeypatch.setattr(cluster, "_choose", lambda _: node)
        with client.subscribe(hunts) as subscription:
            pool.submit(list, subscription)
            until(lambda: all(it.is_reachable for it in cluster._nodes.values()))
            connection, terms = node.connection, dict(node.terms)
            opened.clear()
            transfer(1)
            until(lambda: node.terms[1] > terms[1])
            # A busy machine can cause real elections.
            assert node.terms[0] > terms[0] or (not opened and node.connection is connection)
            transfer(0)
            until(lambda: 0 in opened)


def test_only_a_replica_has_to_report_an_election():
    with huntlog.Client("127.0.0.1:1") as client:
        cluster = client._async._cluster
        (node,) = cluster._nodes.values()
        node.id, node.is_reachable = 1, True
        for replicas in ([2, 3, 4], [1, 2, 3]):
            elected = PartitionLeader(partition=1, leader_id=2, term=5, replica_ids=replicas)
            cluster._failover._leave_outdated([elected])
            assert node.is_reachable == (1 not in replicas)


def test_idle_streams_watch_nothing_and_one_renews_often(tmp_path, monkeypatch):
    monkeypatch.setattr(_limits, "RENEWAL_INTERVAL", 200)
    monkeypatch.setattr(_limits, "WATCH_TIMEOUT", 0.1)
    monkeypatch.setattr(_limits, "WATCH_PAUSE", 0.1)
    with (
        Nodes(tmp_path, 1, partitions=2) as node,
        closing(Relay(node.endpoints)) as relay,
        ThreadPoolExecutor() as pool,
        huntlog.Client(relay.address) as client,
        ExitStack() as stack,
    ):
        cluster = client._async._cluster
        monkeypatch.setattr(cluster, "_choose", lambda _: cluster._nodes[relay.address])
        client.create_group("idle", lease=120)
        worker = client.worker("idle")
        stack.callback(pool.submit(worker.run, print).result)
        stack.callback(worker.stop)
        pool.submit(list, stack.enter_context(client.subscribe()))
        streams, watches = worker._async._streams, cluster._failover._watches
        until(lambda: any(it._last_renewal > 5 for it in streams))
        assert sorted(it._renewal_interval for it in streams) == [_limits.HEARTBEAT_INTERVAL, 24]
        until(lambda: all(it.done() for it in watches.values()))


def test_lasting_lack_of_a_leader_opens_no_connections(nodes, hunt, intercept):
    follower = nodes.leaders()[0] % 3 + 1
    with (
        closing(Relay(nodes.addresses[follower])) as relay,
        ThreadPoolExecutor() as pool,
        huntlog.Client(relay.address, follow_leader=False, timeout=60) as client,
    ):
        client.locate(hunt)
        nodes.signal(signal.SIGSTOP, *nodes.addresses.keys() - {follower})
        sent = intercept(lambda _, send: send())
        pool.submit(client.append, events.custom(hunt, "note"), key=hunt)
        until(lambda: len(sent) > 5)
        assert relay.connections == 1


def test_drained_node_behind_a_balancer_is_left(nodes, hunt):
    with (
        closing(Relay(nodes.addresses[1])) as balancer,
        huntlog.Client(balancer.address, follow_leader=False) as client,
    ):
        subscription = client.subscribe(hunt)
        balancer.target = nodes.addresses[2].split(":")
        nodes.ctl("node", "drain", "--node", nodes.addresses[1])
        try:
            (outcome,) = client.append(events.custom(hunt, "note"), key=hunt)
            assert next(subscription).offset == outcome.offset
        finally:
            nodes.ctl("node", "undrain", "--node", nodes.addresses[1])
