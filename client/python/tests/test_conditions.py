"""Conditional writes, and the manual's transfer under faults."""

import json
import random
from collections import Counter

import pytest
from nodes import Nodes
from test_manual import BANK

import huntlog
from huntlog import ExpectedRevision, events

# Serves each request, and prints its answer.
TELLER = """
import sys
with huntlog.Client(sys.argv[1], timeout=30) as client:
    for request in json.loads(sys.argv[2]):
        print(json.dumps([request[0], transfer(client, *request)]))
"""


def test_a_key_outlasts_refusals_and_a_repeat_is_a_duplicate(client, hunt, payloads):
    def buy(hint, revision):
        batch = [events.custom(hunt, "debit", "5"), events.hint_taken(hunt, hint, "bollard", "h")]
        return client.append(
            *batch, key=hunt, expect=[ExpectedRevision(hunt=hunt, exactly=revision)]
        )

    with pytest.raises(huntlog.RevisionMismatch):
        buy("ada", 2)
    with pytest.raises(huntlog.BatchRejected) as rejected:
        buy("bob", 3)
    assert (rejected.value.position, rejected.value.rejection) == (1, "player_unknown")
    assert payloads(hunt) == []

    # The same bytes are a new attempt, once their cause has gone.
    ahead = {"key": hunt, "expect": [ExpectedRevision(hunt=hunt, exactly=4)]}
    note = events.custom(hunt, "note", "once")
    with pytest.raises(huntlog.RevisionMismatch):
        client.append(note, **ahead)
    client.producer().append(events.player_registered(hunt, "bob"))
    assert not client.append(note, **ahead)[0].duplicate
    assert client.append(note, key=hunt, expect=[ExpectedRevision(hunt=hunt, exactly=5)])[
        0
    ].duplicate
    assert payloads(hunt) == ["once"]


def test_a_producers_atomic_batch_fails_alone(client, hunt, payloads):
    producer = client.producer()
    again = events.player_registered(hunt, "ada")
    before = producer.submit(events.custom(hunt, "note", "before"))
    atomic = producer.submit(events.custom(hunt, "note", "never"), again, atomic=True)
    separate = producer.submit(events.custom(hunt, "note", "after"), again)
    with pytest.raises(huntlog.BatchRejected, match="PLAYER_EXISTS"):
        producer.flush()
    assert before.result()[0].accepted and isinstance(atomic.exception(), huntlog.BatchRejected)
    assert [it.accepted for it in separate.result()] == [True, False]
    assert payloads(hunt) == ["before", "after"]


def test_a_reader_gives_its_revision_only_after_its_last_event(client, hunt):
    reader = client.read(hunt, from_revision=2)
    assert next(reader).revision == 2
    with pytest.raises(ValueError, match="at the end"):
        _ = reader.revision
    assert [it.revision for it in reader] == [3] and reader.revision == 3
    with pytest.raises(ValueError, match="exactly one hunt"):
        client.read(from_revision=1)


def test_a_creation_takes_metadata():
    assert events.hunt_created("h", {"no_clues": True}, metadata={"a": "b"}).metadata["a"] == "b"


def test_the_manuals_transfer_books_each_request_once_while_all_is_killed(python, tmp_path):
    accounts, draw = ["ada", "bob", "cy"], random.Random(7)
    requests = [
        [f"r{n}", draw.choice(accounts), draw.choice([*accounts, "typo"]), draw.randint(1, 90)]
        for n in range(120)
    ]
    answers = {}

    def start_tellers(nodes):
        orders = (json.dumps(draw.sample(requests, len(requests))) for _ in range(3))
        return [python(BANK + TELLER, nodes.endpoints, order) for order in orders]

    def note(lines):
        for request, has_moved in map(json.loads, lines):
            assert answers.setdefault(request, has_moved) == has_moved

    with Nodes(tmp_path, 3) as nodes, huntlog.Client(nodes.endpoints, timeout=30) as client:
        bank = {}
        exec(BANK, bank)
        for account in accounts:
            bank["open_account"](client, account, 100)
        for _ in range(3):
            leader = nodes.leaders()[0]
            tellers = start_tellers(nodes)
            note(teller.stdout.readline() for teller in tellers)
            nodes.kill(leader)
            for teller in tellers:
                note(teller.stdout.readline() for _ in range(5))
                teller.kill()
            nodes.heal()
        for teller in start_tellers(nodes):
            note(teller.communicate(timeout=120)[0].splitlines())
            assert teller.returncode == 0

        balances, booked = Counter(), []
        for it in client.read(custom_types="booking"):
            booking = json.loads(it.event.custom.payload)
            balances[it.event.hunt] += booking["cents"]
            assert balances[it.event.hunt] >= 0
            booked.append((booking["request"], it.event.hunt, booking["cents"]))

    expected = [("opening", account, 100) for account in accounts]
    for request, source, target, cents in requests:
        if answers[request]:
            expected += [(request, source, -cents), (request, target, cents)]
    assert sorted(booked) == sorted(expected)
    assert 20 < sum(answers.values()) < 100
