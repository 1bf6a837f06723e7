import asyncio
import signal
import threading
from contextlib import suppress
from datetime import UTC, datetime
from itertools import islice

import pytest
from nodes import until

import huntlog
from huntlog import Moment, events


def attempt(call, *arguments):
    with suppress(huntlog.Error):
        return call(*arguments)


def test_queries_and_moments(client, new_hunt):
    hunt = new_hunt(1)
    client.producer().append(events.clue_attempted(hunt, "ada", "bollard", "seven"))
    registered, solved = list(client.read(hunt, players="ada"))
    assert [it.offset for it in client.read(hunt, effects="clue_solved")] == [solved.offset]
    assert client.scoreboard(hunt).rows[0].points == 5
    assert client.scoreboard(hunt, at=Moment(revision=registered.revision)).rows[0].points == 0
    assert client.player(hunt, "ada", at=solved.committed_at.ToDatetime(UTC)).points == 5
    assert client.hunt(hunt, stale=True).id == hunt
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
    for start in ("end", "0:0", "0:0,1:0,2:0", "0:0,1:0,1:1"):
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
    seen.sort(key=lambda it: it.partition)
    assert [it.event.custom.payload[0] for it in seen] == [*range(0, 40, 2), *range(1, 40, 2)]


def test_short_timeout_outlasts_an_idle_log_and_leaves_a_hung_node(nodes, client, hunt):
    follower = min(nodes.addresses.keys() - set(nodes.leaders()))
    with huntlog.Client(nodes.addresses[follower], timeout=0.5) as hasty:
        subscription = until(lambda: attempt(hasty.subscribe))
        # A node reports progress once a second, which is later than the timeout.
        threading.Timer(1.2, client.producer().append, [events.hunt_finished(hunt)]).start()
        assert next(subscription).event.hunt == hunt
    with huntlog.Client([nodes.addresses[follower], *nodes.addresses.values()], timeout=1) as hasty:
        nodes.signal(signal.SIGSTOP, follower)
        until(lambda: attempt(hasty.hunt, hunt))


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
