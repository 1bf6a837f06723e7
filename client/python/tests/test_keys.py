import asyncio

import pytest

import huntlog
from huntlog import ExpectedRevision, NotApplied, OutcomeUnknown, _keyed, events


def test_repeat_through_any_node_returns_the_first_outcome(nodes, client, new_hunt, payloads):
    hunt = new_hunt(1)
    event = events.custom(hunt, "note", "once")
    (first,) = client.append(event, key=hunt)

    async def repeat(address):
        async with huntlog.AsyncClient(address, follow_leader=False) as other:
            return await other.append(event, key=hunt)

    for address in nodes.addresses.values():
        (again,) = asyncio.run(repeat(address))
        assert again.duplicate and (again.partition, again.offset) == (1, first.offset)
    with pytest.raises(huntlog.KeyReused):
        client.append(events.custom(hunt, "note", "other"), key=hunt)
    assert not first.duplicate and payloads(hunt) == ["once"]


def test_lost_response_is_retried(client, hunt, payloads, intercept):
    async def lose_first(attempt, send):
        response = await send()
        if attempt % 2:
            raise huntlog.Error("the connection broke", transient=True)
        return response

    intercept(lose_first)
    assert client.append(events.custom(hunt, "note", "once"), key=hunt)[0].accepted
    expect = [ExpectedRevision(hunt=hunt, exactly=1)]
    with pytest.raises(NotApplied, match="REVISION_MISMATCH"):
        client.append(events.custom(hunt, "note"), key=f"{hunt}-late", expect=expect)
    assert payloads(hunt) == ["once"]


LOST = huntlog.Error("the connection broke", transient=True)
NO_LEADER = NotApplied("an election", "NO_LEADER", transient=True)


@pytest.mark.parametrize(
    ("first", "later", "kind", "reason"),
    [
        (NO_LEADER, NO_LEADER, NotApplied, "DEADLINE"),
        (LOST, NO_LEADER, OutcomeUnknown, "DEADLINE"),
        (LOST, NotApplied("", "FORBIDDEN"), OutcomeUnknown, "FORBIDDEN"),
        (NotApplied("", "KEYS_FULL"), LOST, huntlog.KeysFull, "KEYS_FULL"),
    ],
)
def test_failure_says_whether_it_may_be_applied(client, intercept, first, later, kind, reason):
    async def fail(attempt, _):
        raise first if attempt == 1 else later

    client.locate("pier")
    intercept(fail)
    with pytest.raises(kind, match=reason):
        client.append(events.hunt_started("pier"), key="key", timeout=0.2)


@pytest.mark.parametrize("method", ["EventService/Append", "GroupService/CreateGroup"])
@pytest.mark.parametrize("is_lost", [True, False])
def test_words_and_metadata_agree_with_the_outcome(client, hunt, intercept, method, is_lost):
    async def refuse(attempt, send):
        if attempt == 1 and is_lost:
            await send()
            raise LOST
        parts = {"cause": "no right", "disposition": "NOT_APPLIED", "advice": "ask for it"}
        raise NotApplied("no right; this attempt has failed; ask for it", "FORBIDDEN", parts)

    intercept(refuse, method)
    with pytest.raises(OutcomeUnknown if is_lost else NotApplied, match="FORBIDDEN") as caught:
        if method == "EventService/Append":
            client.append(events.custom(hunt, "note"), key=hunt)
        else:
            client.create_group(f"of-{hunt}", hunts=[hunt])
    outcome = "it may or may not be applied" if is_lost else "this attempt has failed"
    assert str(caught.value) == f"FORBIDDEN: no right; {outcome}; ask for it"
    assert caught.value.metadata["disposition"] == ("UNKNOWN" if is_lost else "NOT_APPLIED")


@pytest.mark.parametrize("key", ["", "é" * 128, "a\nb"])
def test_bad_key_is_refused(client, key):
    with pytest.raises(NotApplied, match=r"INVALID.*key"):
        client.append(events.hunt_started("pier"), key=key)


def test_short_window_reaches_the_node(client, hunt, monkeypatch):
    windows, append = [], _keyed.append

    def note_window(cluster, batch, timeout):
        windows.append(batch.idempotency_window)
        return append(cluster, batch, timeout)

    monkeypatch.setattr(_keyed, "append", note_window)
    event = events.custom(hunt, "position")
    assert not client.append(event, key=hunt, window="short")[0].duplicate
    assert client.append(event, key=hunt)[0].duplicate
    with pytest.raises(ValueError, match="window"):
        client.append(event, key=hunt, window="brief")
    assert windows == [1, 0]
