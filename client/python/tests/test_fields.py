"""Compares the wrappers with the API, so that a new field of a request has to be wrapped."""

from collections import defaultdict
from datetime import UTC, datetime, timedelta

import pytest

import huntlog
from huntlog import ExpectedRevision, Moment, Stale, _connection, events

# The fields that a caller has no reason to set.
UNUSED = {
    # Any node responds for the hunt's own partition.
    "GetHuntRequest.partition",
    "GetPlayerRequest.partition",
    "GetScoreboardRequest.partition",
    "Consistency.linearizable",  # The default.
    # For exports, which huntctl makes.
    "GetScoreboardRequest.view_revision",
    "ListPlayersRequest.view_revision",
    "GetPlayerRequest.search_events",  # An erasure sets it.
    "Batch.acks",  # A worker sets it.
    # For pages and tools that show the log, or divide it among readers.
    "ReadAllRequest.before",
    "ReadAllRequest.partition",
    "SubscribeAllRequest.partition",
    "SubscribeAllRequest.consistency",
    # A game server is no spectator. An identity with the role `public` gets this view unasked.
    "ReadAllRequest.public_view",
    "SubscribeAllRequest.public_view",
}
# The messages that a caller passes whole, or field by field under the same names.
PASSED = {"Duration", "Event", "ExpectedRevision", "GroupPolicy", "Moment", "Stale", "Timestamp"}


def test_every_field_of_the_wrapped_requests_is_reachable(client, new_hunt, monkeypatch):
    hunt, call, used = new_hunt(1), _connection.Connection.call, defaultdict(set)

    def note(message):
        fields = used[message.DESCRIPTOR]
        for field, value in message.ListFields():
            fields.add(field.name)
            if field.message_type and field.message_type.name not in PASSED:
                note(value)

    def record(connection, method, request, *rest, **options):
        if not method.startswith("AdminService") and method != "EventService/OpenSession":
            note(request)
        return call(connection, method, request, *rest, **options)

    monkeypatch.setattr(_connection.Connection, "call", record)
    at, stale = Moment(revision=3), Stale(min_offset=1)
    for query in (client.hunt, client.scoreboard):
        query(hunt, at=at, stale=stale)
        query(hunt, public_view=True)
    client.scoreboard(hunt, skip=1)
    client.player(hunt, "ada", at=at, stale=True)
    client.producer().append(events.player_registered(hunt, "bob"))
    client.players(hunt, at=at, stale=True)
    client.players(hunt, page_token=client.players(hunt, limit=1).next_page_token)
    new_hunt(1)
    client.hunts(partition=1, page_token=client.hunts(limit=1).next_page_token, stale=True)
    for frames in (2, timedelta(hours=1), "changes"):
        client.history(hunt, first=at, last=at, frames=frames, players="ada", stale=True)
    assert all(it.as_of.public_view for it in client.history(hunt, public_view=True))
    filters = {"hunts": hunt, "players": "ada", "kinds": "custom", "effects": "clue_solved"}
    client.read(**filters, start="1:1", max_events=1, stale=True).close()
    now = datetime.now(UTC)
    client.read(hunt, custom_types="note", from_time=now, until_time=now, last=1).close()
    client.subscribe(hunt, from_time=now).close()
    for start in ("1:1", "end"):
        client.subscribe(**filters, start=start).close()
    for n, start in enumerate(["beginning", "end", 1, datetime.now(UTC)]):
        client.create_group(f"{hunt}-{n}", **filters, start=start, partitions=[1])
    expect = [ExpectedRevision(hunt=hunt, exactly=4)]
    client.append(events.custom(hunt, "note"), key=hunt, window="short", expect=expect, atomic=True)
    client.read(hunt, from_revision=1).close()

    unset = {
        f"{it.name}.{name}" for it in used for name in it.fields_by_name if name not in used[it]
    }
    assert unset == UNUSED


def test_group_is_the_same_as_that_of_huntctl(nodes, client, hunt):
    flags = ["--effect=clue_solved", "--ordering=player", "--lease=30s", "--on-exhausted=park"]
    nodes.ctl("group", "create", hunt, *flags)
    policy = {"effects": "clue_solved", "ordering": "player", "on_exhausted": "park_event"}
    assert not any(it.changed for it in client.create_group(hunt, lease=30, **policy).partitions)
    with pytest.raises(huntlog.Error, match="GROUP_EXISTS"):
        client.create_group(hunt, lease=31, **policy)
    with pytest.raises(ValueError, match="leese"):
        client.create_group(hunt, leese=30)
