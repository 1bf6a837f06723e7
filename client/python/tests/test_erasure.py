import asyncio

import pytest
from nodes import Nodes

import huntlog
from huntlog import events

DEFINITION = {"clues": [{"id": "a", "answers": ["b"]}]}
SHARDS = ["@gps/pier#0", "@gps/pier#1"]


@pytest.fixture
def node(tmp_path):
    with Nodes(tmp_path, 1) as node:
        yield node


@pytest.fixture
def client(node):
    with huntlog.Client(node.endpoints, timeout=30) as client:
        client.producer().append(events.hunt_created("pier", DEFINITION))
        node.ctl("pool", "add", "gps", "--partitions", "2")
        node.ctl("track", "create", "gps", "pier", "--shards", "2")
        yield client


def test_an_unregistered_player_is_erased_in_the_hunt_and_its_track(client):
    producer = client.producer()
    fixes = [events.custom(it, "fix", "secret", player="ada") for it in ["pier", *SHARDS]]
    assert all(producer.append(it)[0].accepted for it in fixes)
    with pytest.raises(huntlog.NotApplied, match="NOT_FOUND"):
        client.erase_player("peir", "ada")
    assert client.erase_player("pier", "ada") == SHARDS
    read = [(it.erased, it.event.custom.payload) for it in client.read(kinds="custom")]
    assert read == [(True, b"")] * 3
    assert [producer.append(it)[0].rejection for it in fixes] == ["player_erased"] * 3


def test_only_an_id_that_some_event_has_is_erased(client):
    client.producer().append(events.custom(SHARDS[1], "fix", "secret", player="ada"))
    with pytest.raises(huntlog.NotApplied, match="NOT_FOUND"):
        client.erase_player("pier", "adda")
    assert not list(client.read(kinds="player_erased"))
    assert client.erase_player("pier", "ada") == SHARDS


def test_an_interrupted_deletion_names_the_rest_and_a_repeat_finishes_it(node, client, intercept):
    producer = client.producer()
    for hunt in ("pier", SHARDS[1]):
        assert producer.append(events.hunt_started(hunt))[0].accepted
    with pytest.raises(huntlog.NotApplied, match="finish or cancel"):
        client.delete_hunt("pier")
    assert len(client.hunts().hunts) == 3
    producer.append(events.hunt_finished("pier"))

    async def refuse_the_third(attempt, send):
        if attempt == 3:
            raise huntlog.NotApplied("no more keys", "KEYS_FULL")
        return await send()

    intercept(refuse_the_third)
    with pytest.raises(huntlog.Error, match="not finished in @gps/pier#1: ") as failure:
        client.delete_hunt("pier")
    assert not isinstance(failure.value, huntlog.NotApplied)

    async def repeat():
        async with huntlog.AsyncClient(node.endpoints, timeout=30) as other:
            return await other.delete_hunt("pier")

    assert asyncio.run(repeat()) == SHARDS[1:]
    assert not client.hunts().hunts
    assert producer.append(events.hunt_started("pier"))[0].rejection == "hunt_deleted"
