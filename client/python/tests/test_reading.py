import asyncio
import signal
import threading
import time
import tomllib
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from itertools import islice

import pytest
from nodes import REPOSITORY, Nodes, until

import huntlog
from huntlog import Moment, Stale, _limits, events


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


def test_public_view_stays_frozen(client, hunt):
    solve = events.clue_attempted(hunt, "ada", "bollard", "seven")
    _, solved = client.producer().append(events.event(hunt, "scoreboard_frozen"), solve)
    own_write = Stale(min_offset=solved.offset + 1)
    assert client.scoreboard(hunt, stale=own_write).rows[0].points == 5
    assert client.get_player(hunt, "ada").as_of.revision == solved.revision
    assert client.scoreboard(hunt, public_view=True).rows[0].points == 0
    assert client.get_hunt(hunt, public_view=True).as_of.frozen


def test_lists_and_history(client, new_hunt, monkeypatch):
    hunt, other = new_hunt(0), new_hunt(1)
    client.producer().append(
        *(events.player_registered(hunt, it) for it in ("bob", "cy")),
        events.clue_attempted(hunt, "cy", "bollard", "seven"),
    )
    monkeypatch.setattr(_limits, "PAGE_ITEMS", 2)
    assert [it.id for it in client.players(hunt).players] == ["ada", "bob", "cy"]
    token = client.players(hunt, limit=1).next_page_token
    assert [it.id for it in client.players(hunt, limit=1, page_token=token).players] == ["bob"]
    assert {hunt, other} <= {it.id for it in client.hunts().hunts}
    assert {it.partition for it in client.hunts(partition=1).hunts} == {1}
    rows = [row for it in client.history(hunt, frames="changes", top=1) for row in it.rows]
    assert [(it.player, it.points) for it in rows] == [("ada", 0), ("cy", 5)]


def test_limited_and_stale_read(client, new_hunt):
    hunts = [new_hunt(0), new_hunt(1)]
    reader = client.read(hunts, max_events=2, stale=True)
    assert len(list(reader)) == 2 and reader.staleness and reader.end_offsets
    assert len(list(client.read(hunts, start=reader.cursor))) == 4
    with pytest.raises(ValueError, match="at least 1"):
        client.read(hunts, max_events=0)
    with pytest.raises(ValueError, match="one partition"):
        client.read(hunts, stale=Stale(min_offset=1))


@pytest.mark.parametrize("argument", ["hunts", "players", "kinds", "effects"])
def test_empty_filter_is_refused(nodes, client, hunt, argument):
    async def call_async(method, *arguments, **options):
        async with huntlog.AsyncClient(nodes.endpoints) as other:
            await getattr(other, method)(*arguments, **options)

    assert len(list(client.read(**{argument: None}, max_events=3))) == 3
    for method, *arguments in (["read"], ["subscribe"], ["create_group", "of-nothing"]):
        for empty in (list, tuple, set, dict, str, lambda: iter([])):
            with pytest.raises(ValueError, match=f"`{argument}` is empty"):
                getattr(client, method)(*arguments, **{argument: empty()})
            with pytest.raises(ValueError, match=f"`{argument}` is empty"):
                asyncio.run(call_async(method, *arguments, **{argument: empty()}))


def test_group_in_no_partition_is_refused(client):
    with pytest.raises(ValueError, match="`partitions` is empty"):
        client.create_group("nowhere", partitions=[])


def test_lazy_argument_is_evaluated_on_the_callers_thread(client, hunt):
    players = (
        "ada" if threading.current_thread() is threading.main_thread() else "bob" for _ in "x"
    )
    assert len(list(client.read(hunt, players=players))) == 1


def test_hunt_file_creates_the_same_hunt_as_in_huntctl(nodes, client):
    file = REPOSITORY / "docs/organising/orchard.toml"
    nodes.ctl("hunt", "create", "orchard-a", "--file", file)
    client.producer().append(events.hunt_created("orchard-b", tomllib.loads(file.read_text())))
    a, b = (client.hunt(it).definition for it in ("orchard-a", "orchard-b"))
    for clue in (*a.clues, *b.clues):
        clue.ClearField("answer_salt"), clue.ClearField("answer_hashes")
    assert a == b


def test_cursor_resumes_within_a_page(client, new_hunt):
    hunts = [new_hunt(0), new_hunt(1)]
    with client.read(hunts) as reader:
        seen = list(islice(reader, 2))
    seen += client.read(hunts, start=reader.cursor)
    assert sorted((it.partition, it.revision) for it in seen) == [
        (partition, revision) for partition in (0, 1) for revision in (1, 2, 3)
    ]
    for start in ("0:0", "0:0,1:0,2:0", "0:0,1:0,1:1"):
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


@pytest.mark.slow
def test_a_read_without_a_start_gets_what_the_live_nodes_have(tmp_path):
    with (
        Nodes(tmp_path, 3, flags=["--retention-max-bytes", str(128 << 20)]) as nodes,
        huntlog.Client(nodes.endpoints, timeout=60) as client,
        huntlog.Client(nodes.endpoints, timeout=2) as hasty,
    ):
        producer = client.producer()
        definition = {"clues": [{"id": "c", "answers": ["a"]}]}
        producer.append(events.hunt_created("h", definition), events.hunt_started("h"))
        nodes.kill(3)
        with pytest.raises(huntlog.Error, match="cannot be read now, but offset"):
            while True:
                producer.append(*[events.custom("h", "large", bytes(1_000_000))] * 3)
                hasty.read(start="0:0", max_events=1).close()
        producer.append(events.player_registered("h", "ada"))

        with pytest.warns(match="may have the older events"):
            assert [it.event.player for it in client.read(kinds="player_registered")] == ["ada"]
        with pytest.warns(match="may have the older events"):
            subscription = client.subscribe(kinds="player_registered", start="earliest")
        assert next(subscription).event.player == "ada"
        with pytest.warns(match="a new group skips"):
            client.create_group("g", start="beginning")


def test_custom_types_times_and_the_newest_events(client, new_hunt):
    hunts, trace = [new_hunt(0), new_hunt(1)], {"traceParent": "00-1"}

    def buy(number):
        hunt = hunts[number % 2]
        purchase = events.custom(hunt, "purchase", str(number), metadata=trace)
        outcome, _ = client.producer().append(purchase, events.custom(hunt, "position"))
        time.sleep(0.002)  # The log's time counts milliseconds.
        return outcome.response.committed_at.ToDatetime(UTC)

    def numbers(reader):
        return [int(it.event.custom.payload) for it in reader]

    times = [buy(number) for number in range(6)]
    purchases = partial(client.read, hunts, custom_types="purchase")
    assert all(it.event.metadata == trace for it in purchases())
    assert sorted(numbers(purchases(from_time=times[1], until_time=times[4]))) == [1, 2, 3]
    assert numbers(purchases(last=2, until_time=times[4])) == [2, 3]
    with client.subscribe(hunts, custom_types="purchase", from_time=times[4]) as following:
        before_any = following.cursor
        assert sorted(numbers(islice(following, 2))) == [4, 5]
    assert sorted(numbers(purchases(start=before_any))) == [4, 5]

    newest = purchases(last=3)
    assert numbers(islice(newest, 1)) == [3]
    assert sorted(numbers(purchases(start=newest.cursor))) == [4, 5]
    buy(6)
    assert numbers(newest) == [4, 5]
    assert numbers(purchases(start=newest.cursor)) == [6]
    for wrong in (
        {"last": 0},
        {"last": 1, "start": newest.cursor},
        {"last": 2, "max_events": 1},
        {"from_time": datetime(2027, 1, 1)},
    ):
        with pytest.raises(ValueError):
            purchases(**wrong)
