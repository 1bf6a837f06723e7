import asyncio
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from nodes import Nodes
from relay import Relay

import huntlog
from huntlog import _cluster, _limits, events

BYTES_PER_SECOND = 250_000


Slow = tuple[Relay, huntlog.Client]


@pytest.fixture
def slow(tmp_path: Path) -> Iterator[Slow]:
    """A proxy to a node with the hunt "pier", and a client that knows only the proxy."""
    with Nodes(tmp_path, 1) as node:
        proxy = Relay(node.endpoints, BYTES_PER_SECOND)
        try:
            with huntlog.Client(proxy.address, timeout=20, follow_leader=False) as client:
                definition = {"clues": [{"id": "a", "answers": ["b"]}]}
                client.producer().append(events.hunt_created("pier", definition))
                yield proxy, client
        finally:
            proxy.close()


def test_transfers_that_outlast_an_attempt_are_not_repeated(
    slow: Slow, monkeypatch: pytest.MonkeyPatch
) -> None:
    proxy, client = slow
    monkeypatch.setattr(_limits, "ATTEMPT_TIMEOUT", (1.0, 1.0))
    monkeypatch.setattr(_limits, "STREAM_SILENCE", 1.0)
    payload = "x" * 2 * BYTES_PER_SECOND
    client.producer().append(events.custom("pier", "note", payload))
    assert [len(it.event.custom.payload) for it in client.read(kinds="custom")] == [len(payload)]
    assert proxy.carried < 2.4 * len(payload)


@pytest.mark.slow
def test_new_client_finds_out_that_its_link_is_slow(slow, monkeypatch):
    proxy, _ = slow
    monkeypatch.setattr(_limits, "ATTEMPT_TIMEOUT", (1.0, 1.0))
    monkeypatch.setattr(_limits, "STREAM_SILENCE", 1.0)
    with huntlog.Client(":".join(proxy.target)) as direct:
        direct.producer().append(events.custom("pier", "note", "x" * 2 * BYTES_PER_SECOND))
    with huntlog.Client(proxy.address, timeout=20, follow_leader=False) as client:
        assert len(list(client.read(kinds="custom"))) == 1


def test_large_append_leaves_a_hung_leader(nodes: Nodes, client: huntlog.Client, hunt: str) -> None:
    producer = client.producer()
    producer.append(events.custom(hunt, "note", "small"))
    nodes.signal(signal.SIGSTOP, nodes.leaders()[0])
    # The keepalive alone would take 15 s.
    future = producer.submit(events.custom(hunt, "note", "x" * 2 * _limits.LARGE_REQUEST_BYTES))
    assert future.result(timeout=12)[0].accepted


def test_two_unreachable_nodes_do_not_lengthen_each_others_attempts() -> None:
    backoff, timeouts = _cluster.Backoff(), []
    for _ in range(4):
        timeouts.append(backoff.timeout)
        asyncio.run(backoff.wait(huntlog.Error("silent", "DEADLINE", transient=True)))
    assert timeouts == [2, 2, 4, 4]
