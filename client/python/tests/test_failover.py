"""Calls leave a failed leader because of the election. No attempt times out in these tests."""

import asyncio
import queue
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
from nodes import until
from relay import Relay

import huntlog
from huntlog import _limits, events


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
        asyncio.run(call([*silent, nodes.addresses[1]]))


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


def test_deposed_leader_is_left_even_if_it_knows_its_successor(nodes, hunt):
    leader, endpoints = leader_first(nodes)
    with ThreadPoolExecutor() as pool, huntlog.Client(endpoints) as client:
        known = client._async._cluster._nodes
        with client.subscribe(hunt) as subscription:
            pool.submit(list, subscription)
            until(lambda: all(it.is_reachable for it in known.values()))
            nodes.ctl("leader", "transfer", "--partition", "0", "--to", str(leader % 3 + 1))
            until(lambda: known[endpoints[0]].times_left)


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
