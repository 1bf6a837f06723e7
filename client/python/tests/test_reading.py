import asyncio
from datetime import UTC, datetime
from itertools import islice

import pytest

import huntlog
from huntlog import Moment, events


def test_queries_and_moments(client, new_hunt):
    hunt = new_hunt(1)
    client.producer().append(events.clue_attempted(hunt, "ada", "bollard", "seven"))
    registered, solved = list(client.read(hunt, players="ada"))
    assert [it.offset for it in client.read(hunt, effects="clue_solved")] == [solved.offset]
    assert client.scoreboard(hunt).rows[0].points == 5
    assert client.scoreboard(hunt, at=Moment(revision=registered.revision)).rows[0].points == 0
    assert client.player(hunt, "ada", at=solved.committed_at.ToDatetime(UTC)).points == 5
    assert client.hunt(hunt, stale=True).id == hunt
    assert client.scoreboard_history(hunt, frames=1)[-1].rows[0].points == 5
    with pytest.raises(huntlog.Error, match="NOT_FOUND") as raised:
        client.player(hunt, "nobody")
    assert raised.value.metadata["missing"] == "player"
    with pytest.raises(ValueError, match="time zone"):
        client.hunt(hunt, at=datetime(2026, 1, 1))


def test_cursor_resumes_within_a_page(client, new_hunt):
    hunts = [new_hunt(0), new_hunt(1)]
    with client.read(hunts) as reader:
        seen = list(islice(reader, 2))
    seen += client.read(hunts, start=reader.cursor)
    assert sorted((it.partition, it.revision) for it in seen) == [
        (partition, revision) for partition in (0, 1) for revision in (1, 2, 3)
    ]
    for start in ("end", "0:0", "0:0,1:0,2:0"):
        with pytest.raises(ValueError, match="cursor"):
            client.read(hunts, start=start)
    with pytest.raises(huntlog.Error, match="OUT_OF_RANGE"):
        client.subscribe(hunts, start="0:0,1:999999")


def test_one_endpoint_survives_the_death_of_its_node(nodes, new_hunt):
    hunts = [new_hunt(0), new_hunt(1)]
    leader = nodes.leaders()[0]
    with huntlog.Client(nodes.addresses[leader], timeout=30) as client:
        producer, subscription = client.producer(), client.subscribe(hunts)
        for n in range(40):
            producer.submit(events.custom(hunts[n % 2], "note", bytes([n])))
            if n == 20:
                seen = list(islice(subscription, 10))
                nodes.kill(leader)
        seen += islice(subscription, 30)
    nodes.heal()
    seen.sort(key=lambda it: it.partition)
    assert [it.event.custom.payload[0] for it in seen] == [*range(0, 40, 2), *range(1, 40, 2)]


def test_cancelled_wait_loses_nothing_and_close_ends_one(nodes, hunt):
    async def main():
        async with huntlog.AsyncClient(nodes.endpoints) as client:
            subscription = await client.subscribe(hunt)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(subscription), 0.01)
            await client.producer().append(events.hunt_finished(hunt))
            assert (await anext(subscription)).event.HasField("hunt_finished")
            asyncio.get_running_loop().call_later(0.01, subscription.close)
            assert [it async for it in subscription] == []

    asyncio.run(main())
