"""The same scenarios through every interface, judged by a plain filter over each partition's log.

A rule that only one client enforces makes the others fail here.
"""

import shutil
import subprocess
import threading
import uuid
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import count, product

import pytest
from interfaces import INTERFACES, Query, Refused, StockGrpc, Write, seen
from nodes import BINARIES, Nodes, until

import huntlog
from huntlog import events
from huntlog.v1 import event_service_pb2 as pb
from huntlog.v1.event_service_pb2_grpc import EventServiceStub

HUNTS = ["wallet-a", "wallet-b", "wallet-c", "wallet-d", "pier", "reef", "wallet"]
DEFINITION = {"clues": [{"id": "c", "answers": ["seven"], "points": 5, "max_attempts": 2}]}


def time_of(committed):
    return committed.committed_at.ToDatetime(UTC)


def matches(query, committed):
    def is_hunt(it):
        return event.hunt.startswith(it[:-1]) if it.endswith("*") else event.hunt == it

    event, time = committed.event, time_of(committed)
    has_topic = event.WhichOneof("kind") in query.kinds or event.custom.type in query.custom_types
    return (
        (not query.hunts or any(map(is_hunt, query.hunts)))
        and (not query.players or event.player in query.players)
        and (has_topic or not (query.kinds or query.custom_types))
        and (not query.from_time or query.from_time <= time)
        and (not query.until_time or time < query.until_time)
    )


def select(query, log):
    """The plain filter. `last` goes by time, and any other read by partition."""
    selected = [it for it in log if matches(query, it)]
    if query.last:
        selected.sort(key=lambda it: (time_of(it), it.partition, it.offset))
        selected = selected[-query.last :]
    return [seen(it) for it in selected]


def by_partition(got):
    """Keeps the order within each partition, which is all that a subscriber is owed."""
    return sorted(got, key=lambda it: it.partition)


class Cluster:
    def __init__(self, nodes, partitions):
        self.nodes, self.partitions = nodes, partitions
        self.interfaces = [interface(nodes) for interface in INTERFACES]

    def append(self, *batch):
        with huntlog.Client(self.nodes.endpoints, timeout=30) as client:
            for event in batch:
                assert client.append(event, key=uuid.uuid4().hex)[0].accepted, event

    def play(self, hunts):
        """Appends some events to each hunt in turn, so that the partitions' times interleave."""
        turns = product(["ada", "bo"], ["fix", "purchase"], hunts)
        self.append(*(events.custom(hunt, kind, "x", player=who) for who, kind, hunt in turns))

    def log(self):
        def read(partition):
            request = pb.ReadRequest(partition=partition)
            return StockGrpc(self.nodes).call(lambda it: list(EventServiceStub(it).Read(request)))

        pages = [page for partition in range(self.partitions) for page in read(partition)]
        return [it for page in pages for it in page.events]

    def check_reads(self):
        log = self.log()
        times = sorted(map(time_of, log))
        early, late = times[len(times) // 4], times[len(times) // 2]
        for query in [
            Query(),
            Query(hunts=("pier",)),
            Query(hunts=("wallet-*", "reef"), players=("bo",)),
            Query(hunts=("@gps/*", "nowhere")),
            Query(kinds=("player_registered",), custom_types=("purchase",)),
            Query(from_time=early, until_time=late),
            Query(last=5, players=("ada",)),
            Query(last=3, hunts=("wallet-*",), until_time=late),
            Query(last=20, players=("nobody",)),
        ]:
            for interface in self.interfaces:
                assert interface.read(query).events == select(query, log), (interface, query)

    def check_cursors(self, query):
        """Each reader goes on from every reader's cursor, by a read and by a subscription."""
        expected = select(query, self.log())
        query = replace(query, start="earliest")
        for first in self.interfaces:
            read, followed = first.read(replace(query, limit=1)), first.follow(query, 2)
            for second in self.interfaces:
                rest = second.read(replace(query, start=followed.cursor)).events
                assert by_partition(followed.events + rest) == expected, (first, second)
                rest = second.follow(replace(query, start=read.cursor), len(expected) - 1).events
                assert by_partition(read.events + rest) == expected, (first, second)

    def refusal(self, interface, query):
        """Returns the error that a read and a subscription both get."""
        with pytest.raises(Refused) as of_read:
            interface.read(query)
        with pytest.raises(Refused) as of_subscription:
            interface.follow(replace(query, start=query.start or "beginning", last=None), 1)
        assert of_read.value.reason == of_subscription.value.reason, interface
        return of_read.value


@contextmanager
def started(directory, count, partitions, flags=()):
    with Nodes(directory, count, partitions, flags) as nodes:
        cluster = Cluster(nodes, partitions)
        for hunt in HUNTS:
            cluster.append(
                events.hunt_created(hunt, DEFINITION),
                events.hunt_started(hunt),
                events.player_registered(hunt, "ada", "Ada"),
            )
        cluster.play(HUNTS)
        yield cluster


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with started(tmp_path_factory.mktemp("nodes"), 3, 3) as cluster:
        yield cluster


@pytest.fixture(params=INTERFACES, ids=lambda it: it.__name__)
def interface(request, shared):
    return request.param(shared.nodes)


@pytest.fixture
def game(shared):
    """A new, running hunt with the player ada."""
    hunt = f"game-{uuid.uuid4().hex}"
    registered = events.player_registered(hunt, "ada", "Ada")
    shared.append(events.hunt_created(hunt, DEFINITION), events.hunt_started(hunt), registered)
    return hunt


def test_reads_equal_the_plain_filter(shared):
    shared.check_reads()


@pytest.mark.parametrize("hunts", [("pier",), ("wallet-*",)])
def test_each_reader_resumes_from_every_cursor(shared, hunts):
    shared.check_cursors(Query(hunts=hunts))


def test_a_cursor_remembers_its_time(shared, interface):
    log = shared.log()
    query = Query(from_time=sorted(map(time_of, log))[len(log) // 2])
    first = interface.read(replace(query, limit=1))
    rest = interface.read(Query(start=first.cursor))
    assert first.events + rest.events == select(query, log)


def test_stored_cursors_of_earlier_releases_work(shared, interface):
    expected = select(Query(hunts=("pier",)), shared.log())
    home = f"{expected[1].partition}:{expected[1].offset}"
    full = ",".join(home if it == expected[1].partition else f"{it}:0" for it in range(3))
    cluster_id = StockGrpc(shared.nodes).read(Query(limit=1)).cursor.split("@")[1]
    for cursor in home, full, f"{home}@{cluster_id}", f"{full}@{cluster_id}":
        assert interface.read(Query(start=cursor, hunts=("pier",))).events == expected[1:], cursor


def test_adjoining_periods_have_every_event_once(shared, interface, game):
    """Each period ends in the nodes' future, as it does for a job whose clock is ahead."""
    done = threading.Event()

    def write():
        with huntlog.Client(shared.nodes.endpoints, timeout=30) as client:
            while not done.wait(0.01):
                client.append(events.custom(game, "tick", ""), key=uuid.uuid4().hex)

    writer = threading.Thread(target=write)
    writer.start()
    got, ends = [], [datetime.now(UTC)]
    try:
        for _ in range(2):
            ends.append(datetime.now(UTC) + timedelta(seconds=0.4))
            got += interface.read(Query(hunts=(game,), from_time=ends[-2], until_time=ends[-1]))[0]
    finally:
        done.set()
        writer.join()
    assert got == select(Query(hunts=(game,), from_time=ends[0], until_time=ends[-1]), shared.log())
    assert got


def test_a_period_ends_on_idle_partitions_unless_it_is_far_ahead(interface):
    now = datetime.now(UTC)
    assert interface.read(Query(from_time=now, until_time=now + timedelta(seconds=0.2)))[0] == []
    with pytest.raises(Refused, match="OUT_OF_RANGE"):
        interface.read(Query(until_time=now + timedelta(hours=1)))


def test_bad_selections_are_refused(shared, interface):
    lists = "pier,reef", "pier,wallet-*", "wallet-*,pier"
    for query in Query(start="7"), Query(start="0:x"), *(Query(hunts=(it,)) for it in lists):
        assert shared.refusal(interface, query).reason == "INVALID", query
    assert shared.refusal(interface, Query(start="0:1,1:1,2:1@other")).reason == "WRONG_CLUSTER"


def test_conditional_writes(interface, game):
    def adjust(player, delta):
        return game, player, "points_adjusted", {"delta": delta, "reason": "r"}

    def refusal(write):
        with pytest.raises(Refused) as raised:
            interface.append(write)
        return raised.value.reason

    key, half_good = f"{game}-1", [adjust("ada", 1), adjust("nobody", 1)]
    assert refusal(Write(key, [adjust("ada", 1)], {game: 2})) == "REVISION_MISMATCH"
    assert interface.append(Write(key, [adjust("ada", 1)], {game: 3})) == ["accepted"]
    assert interface.append(Write(key, [adjust("ada", 1)], {game: 4})) == "duplicate"
    assert refusal(Write(key, [adjust("ada", 2)], {game: 4})) == "KEY_REUSED"
    assert refusal(Write(f"{game}-2", half_good, {game: 4})) == "BATCH_REJECTED"
    assert refusal(Write(f"{game}-3", half_good, atomic=True)) == "BATCH_REJECTED"
    separately = Write(f"{game}-4", half_good, {game: 4}, atomic=False)
    assert interface.append(separately) == ["accepted", "player_unknown"]


def test_rules_of_play(interface, game):
    keys = (f"{game}-{number}" for number in count())

    def play(player, kind, **fields):
        return interface.append(Write(next(keys), [(game, player, kind, fields)]))[0]

    assert play("ada", "player_registered", display_name="Ada") == "player_exists"
    assert play("bo", "player_registered", display_name="Bo") == "accepted"
    assert play("ada", "clue_attempted", clue="c", answer=" SEVEN ") == "accepted"
    assert play("ada", "clue_attempted", clue="c", answer="seven") == "clue_solved"
    guesses = [play("bo", "clue_attempted", clue="c", answer=it) for it in ("1", "2", "seven")]
    assert guesses == ["accepted", "accepted", "attempts_exhausted"]
    assert play("", "hunt_finished") == "accepted"
    assert play("bo", "clue_attempted", clue="c", answer="seven") == "hunt_over"


def test_the_public_gets_what_a_freeze_has_withheld(shared, game):
    interfaces = [it for it in shared.interfaces if it.has_public_view]
    query = Query(hunts=(game,), kinds=("player_registered", "clue_attempted"), public=True)
    shared.append(
        events.event(game, "scoreboard_frozen"),
        events.clue_attempted(game, "ada", "c", "seven"),
        events.player_registered(game, "bo", "Bo"),
    )
    cursors = []
    for interface in interfaces:
        whole, latest = interface.read(query), interface.read(replace(query, start="latest"))
        assert [it.player for it in whole.events] == ["#1"], interface
        cursors += [whole.cursor, latest.cursor]

    shared.append(events.event(game, "scoreboard_thawed"))
    for interface, cursor in product(interfaces, cursors):
        got = interface.read(replace(query, start=cursor)).events
        assert [it.player for it in got] == ["#1", "#2"], (interface, cursor)


def test_a_public_follower_ends_up_with_the_public_scoreboard(shared, game):
    def visibility(player, hidden):
        return events.event(game, "player_visibility_changed", player, hidden=hidden)

    shared.append(
        events.player_registered(game, "bo", "Bo"), events.player_registered(game, "cy", "Cy")
    )
    with huntlog.Client(shared.nodes.endpoints, timeout=30) as client:
        shown, cursor = set(), ""
        for changes in (
            [],
            [visibility("ada", True), visibility("bo", True)],
            [visibility("bo", False)],
        ):
            shared.append(*changes)
            request = pb.ReadAllRequest(public_view=True, filter={"hunts": [game]}, start=cursor)
            pages = StockGrpc(shared.nodes).call(
                lambda it, r=request: list(EventServiceStub(it).ReadAll(r))
            )
            cursor = pages[-1].cursor
            for event in (it.event for page in pages for it in page.events if it.event.player):
                (shown.discard if event.player_visibility_changed.hidden else shown.add)(
                    event.player
                )
            assert shown == {it.player for it in client.scoreboard(game, public_view=True).rows}
        assert shown == {"#2", "#3"} == {it.public_id for it in client.players(game).players[1:]}
        assert shown == {
            it.player for it in client.history(game, frames=1, public_view=True)[0].rows
        }


def test_a_thaw_sends_back_a_public_reader_that_has_passed_the_freeze(shared, game):
    grpc, http = shared.interfaces[:2]
    with huntlog.Client(shared.nodes.endpoints, timeout=30) as client:
        names = (f"{game}-{number}" for number in count())
        neighbour = next(it for it in names if client.locate(it) == client.locate(game))
    shared.append(events.hunt_created(neighbour, DEFINITION), events.hunt_started(neighbour))
    query = Query(hunts=(game, neighbour), kinds=("clue_attempted", "announced"), public=True)
    shared.append(
        events.event(game, "scoreboard_frozen"),
        events.clue_attempted(game, "ada", "c", "seven"),
        events.announced(neighbour, "after the freeze"),
    )
    passed = grpc.read(query)
    assert [it.hunt for it in passed.events] == [neighbour]

    shared.append(events.event(game, "scoreboard_thawed"))
    for interface in grpc, http:
        refusal = shared.refusal(interface, replace(query, start=passed.cursor))
        again = interface.read(replace(query, start=refusal.metadata["cursor"]))
        assert [it.hunt for it in again.events] == [game, neighbour], interface


def test_an_erasure_a_failover_a_pool_and_placement(tmp_path):
    with started(tmp_path, 4, 2) as cluster:
        nodes, query = cluster.nodes, Query(custom_types=("purchase",))
        before = select(query, cluster.log())
        cursors = [
            it.follow(replace(query, start="earliest"), len(before)).cursor
            for it in cluster.interfaces
        ]

        def check():
            cluster.check_reads()
            new = select(query, cluster.log())
            new = [it for it in new if it[:2] not in {old[:2] for old in before}]
            for interface, cursor in zip(cluster.interfaces, reversed(cursors), strict=True):
                resumed = replace(query, start=cursor)
                assert interface.read(resumed).events == new, interface
                assert by_partition(interface.follow(resumed, len(new)).events) == new, interface

        nodes.ctl("player", "erase", "reef", "ada", "--yes")
        assert any(it.erased for it in cluster.log())
        nodes.kill(nodes.leaders()[0])
        cluster.play(["pier", "wallet-a"])
        check()

        nodes.heal()
        nodes.ctl("pool", "add", "gps", "--partitions=2")
        cluster.partitions += 2
        tracks = [f"@gps/pier#{number}" for number in range(2)]
        cluster.append(*(events.hunt_created(it, DEFINITION) for it in tracks))
        cluster.play(tracks)
        nodes.ctl("placement", "set", "--replicas=3")
        nodes.ctl("placement", "show", "--wait", "--timeout=2m")
        check()
        cluster.check_cursors(query)


def test_a_restore_is_detected(tmp_path):
    with started(tmp_path, 1, 2) as cluster:
        nodes, query = cluster.nodes, Query(start="earliest", hunts=("pier",))
        kept = len(select(query, cluster.log()))
        nodes.ctl("backup", "backup")
        cluster.play(["pier"])
        before_cut = [it.follow(query, kept).cursor for it in cluster.interfaces]
        after_cut = [it.follow(query, kept + 1).cursor for it in cluster.interfaces]

        nodes.kill(1)
        shutil.rmtree(tmp_path / "data1")
        restore = [BINARIES / "huntlog-node", "restore", "--from=backup", "--config=node1.toml"]
        subprocess.run(restore, cwd=tmp_path, check=True, capture_output=True)
        nodes.heal()
        cluster.play(["pier"])

        expected = select(query, cluster.log())[kept:]
        for interface, number in product(cluster.interfaces, range(len(INTERFACES))):
            assert interface.read(replace(query, start=before_cut[number])).events == expected
            refusal = cluster.refusal(interface, replace(query, start=after_cut[number]))
            assert refusal.reason == "HISTORY_FORKED", interface


@pytest.mark.filterwarnings("ignore:huntlog. skipping the start")
def test_deleted_events_are_an_error_only_if_they_can_match(tmp_path):
    flags = ["--retention-max-age-seconds=1", "--snapshot-every-seconds=1"]
    with started(tmp_path, 1, 2, flags) as cluster:
        grpc, wallet = cluster.interfaces[0], Query(hunts=("wallet-a",))
        old_events, old_time = grpc.read(wallet).events, datetime.now(UTC) - timedelta(hours=1)

        def fill_until_deleted():
            # Retention deletes whole segments of 64 MiB, in the partitions that take snapshots.
            cluster.append(*(events.custom(it, "bulk", bytes(1_000_000)) for it in HUNTS))
            return old_events[0] not in grpc.read(replace(wallet, start="earliest", limit=1))[0]

        until(fill_until_deleted, 120)
        cluster.nodes.kill(1)
        cluster.nodes.flags = []
        cluster.nodes.heal()
        since = datetime.now(UTC)
        cluster.append(events.hunt_created("fresh", DEFINITION))
        cluster.play(["wallet-a", "fresh"])

        for interface in cluster.interfaces:
            for query in (
                wallet,
                replace(wallet, last=1000, custom_types=("fix",)),
                replace(wallet, from_time=old_time),
                Query(hunts=("wallet-*",)),
            ):
                assert cluster.refusal(interface, query).reason == "OUT_OF_RANGE", query
            for query, expected in [
                (replace(wallet, start="earliest", custom_types=("fix",)), 2),
                (replace(wallet, last=2), 2),
                (Query(hunts=("fresh",)), 5),
                (Query(hunts=("fre*", "nowhere")), 5),
                (Query(from_time=since), 9),
            ]:
                assert len(interface.read(query).events) == expected, (interface, query)

        cluster.nodes.ctl("group", "create", "g", "--hunt=wallet-a")
        reset = "group", "reset", "g", "--to-time"
        assert cluster.nodes.ctl(*reset, old_time.isoformat(), check=False) is None
        cluster.nodes.ctl(*reset, since.isoformat())
