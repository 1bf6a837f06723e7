import asyncio
import queue
from itertools import islice

import pytest
from nodes import Nodes
from test_worker import running

import huntlog
from huntlog import events

DEFINITION = {"clues": [{"id": "a", "answers": ["b"]}]}


@pytest.fixture
def node(tmp_path):
    with Nodes(tmp_path, 1) as node:
        yield node


def steps(committed):
    return [it.event.custom.payload[0] for it in committed]


def test_running_clients_pick_up_a_pool(node):
    hunt, handled = "@late/pier", queue.Queue()
    node.ctl("group", "create", "g", "--type", "custom")

    def handle(delivery):
        handled.put(steps(delivery.events))

    # Each has its own list of pools.
    clients = [huntlog.Client(node.endpoints, timeout=30) for _ in range(5)]
    with clients[0] as writer, clients[1] as reader, clients[2], clients[3], clients[4]:
        producer = writer.producer()
        producer.append(events.hunt_created("old", DEFINITION), events.custom("old", "s", b"\xff"))
        assert writer.locate(hunt) == 0
        everything, named = clients[2].subscribe(kinds="custom"), clients[3].subscribe(hunt)
        before = reader.read()
        assert len(list(before)) == 2
        with running(clients[4].worker("g"), handle):
            assert handled.get(timeout=30) == [255]
            # Without --force, since every stream has announced that it knows pools.
            node.ctl("pool", "add", "late", "--partitions", "2")

            # The first appends go to partition 0, and later ones must not overtake them.
            futures = [producer.submit(events.hunt_created(hunt, DEFINITION))]
            futures += [producer.submit(events.custom(hunt, "s", bytes([n]))) for n in range(100)]
            outcomes = [future.result()[0] for future in futures]
            assert all(it.accepted and it.partition > 0 for it in outcomes)
            assert producer.append(events.custom("old", "s", b"\xfe"))[0].partition == 0

            expected = list(range(100))
            assert steps(islice(named, 1, 101)) == expected
            assert steps(it for it in islice(everything, 101) if it.partition) == expected
            assert everything.cursor.count(":") == 3
            assert sorted(steps(reader.read(kinds="custom", start=before.cursor))) == [
                *expected,
                254,
            ]
            seen = set()
            while seen != {*expected, 254}:
                seen.update(handled.get(timeout=30))


def test_a_filter_follows_its_hunt_into_a_pool_after_a_reconnection(node):
    with huntlog.Client(node.endpoints, timeout=30) as client:
        subscription = client.subscribe(["@late/pier", "old"])
        node.ctl("pool", "add", "late", "--partitions", "1")
        node.kill(1)
        node.heal()
        for hunt in ("@late/pier", "old"):
            client.producer().append(events.hunt_created(hunt, DEFINITION))
        assert {it.partition for it in islice(subscription, 2)} == {0, 1}


def test_shards_are_those_of_the_rust_library():
    track = huntlog.Track(tuple(map(str, range(64))))
    players = ["", "h", "caf\u00e9", "cafe\u0301"]
    assert [track.hunt_of(it) for it in players] == ["0", "38", "63", "63"]


def test_a_track_spreads_players_over_a_pool(node):
    with huntlog.Client(node.endpoints, timeout=30) as client:
        client.producer().append(events.hunt_created("pier", DEFINITION))
        with pytest.raises(huntlog.Error, match="huntctl pool add"):
            client.track("gps", "pier")
        node.ctl("pool", "add", "gps", "--partitions", "2")
        with pytest.raises(huntlog.Error, match="huntctl track create"):
            client.track("gps", "pier")
        client.producer().append(events.hunt_created("@gps/other#0", DEFINITION))
        with pytest.raises(huntlog.Error, match="not the first shard"):
            client.track("gps", "other")
        node.ctl("track", "create", "gps", "pier", "--shards", "2")

    async def main():
        async with huntlog.AsyncClient(node.endpoints, timeout=30) as client:
            track, producer = await client.track("gps", "pier"), client.producer()
            for player in ("h", "caf\u00e9"):
                await producer.append(events.custom(track.hunt_of(player), "fix", player=player))
            fixes = await client.read(track.hunts, kinds="custom")
            assert sorted([it.partition async for it in fixes]) == [1, 2]

    asyncio.run(main())


def test_one_endpoint_serves_partitions_that_its_node_lacks(tmp_path):
    with Nodes(tmp_path, 4) as nodes, huntlog.Client(nodes.addresses[1], timeout=30) as client:
        nodes.ctl("placement", "set", "--replicas", "3")
        # Each node lacks one of these.
        nodes.ctl("pool", "add", "p", "--partitions", "4")
        nodes.ctl("placement", "show", "--wait")
        hunts = [f"@p/pier#{n}" for n in range(4)]
        for hunt in hunts:
            client.producer().append(events.hunt_created(hunt, DEFINITION))
        with huntlog.Client(nodes.addresses[2], timeout=30) as reader:
            assert sorted(it.partition for it in reader.read()) == [1, 2, 3, 4]
            assert [reader.hunt(it).id for it in hunts] == hunts
