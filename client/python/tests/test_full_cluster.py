"""Writes that a full cluster refuses. The refusals are injected as a node would send them."""

from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import Any

import grpc
import pytest
from google.rpc import error_details_pb2, status_pb2
from nodes import Nodes, until
from test_worker import announcements, running, settled

import huntlog
from huntlog import NotApplied, OutcomeUnknown, _connection, events
from huntlog.v1 import group_service_pb2

APPEND = "EventService/Append"
OPEN = "EventService/OpenSession"
WORK = "GroupService/Work"

Payloads = Callable[[str], list[str]]


def refusal(reason: str) -> grpc.aio.AioRpcError:
    info = error_details_pb2.ErrorInfo(reason=reason, metadata={"disposition": "NOT_APPLIED"})
    retry = error_details_pb2.RetryInfo()
    retry.retry_delay.FromTimedelta(timedelta(milliseconds=10))
    status = status_pb2.Status()
    status.details.add().Pack(info)
    status.details.add().Pack(retry)
    trailers = grpc.aio.Metadata(("grpc-status-details-bin", status.SerializeToString()))
    return grpc.aio.AioRpcError(grpc.StatusCode.RESOURCE_EXHAUSTED, grpc.aio.Metadata(), trailers)


class Room:
    """Refuses the calls of the methods in `refused`, and counts them."""

    def __init__(self) -> None:
        self.refused: set[str] = set()
        self.reason = "NO_ROOM"
        self.refusals = 0

    def check(self, method: str) -> None:
        if method in self.refused:
            self.refusals += 1
            raise refusal(self.reason)


@pytest.fixture
def room(monkeypatch: pytest.MonkeyPatch) -> Room:
    room = Room()
    original = _connection.Connection.call

    def call(connection: _connection.Connection, method: str, *rest: Any, **options: Any) -> Any:
        if method != WORK:
            room.check(method)
            return original(connection, method, *rest, **options)
        return FullStream(room, original(connection, method, *rest, **options))

    monkeypatch.setattr(_connection.Connection, "call", call)
    return room


class FullStream:
    """A worker's stream that drops its settlements and fails, while `WORK` is refused."""

    def __init__(self, room: Room, call: Any) -> None:
        self._room = room
        self._call = call
        self._has_dropped = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._call, name)

    async def write(self, request: group_service_pb2.WorkRequest) -> None:
        if request.settlements and WORK in self._room.refused:
            self._has_dropped = True
            del request.settlements[:]
        await self._call.write(request)

    async def read(self) -> Any:
        response = await self._call.read()
        if self._has_dropped:
            self._room.refusals += 1
            raise refusal("NO_ROOM")
        return response


@pytest.fixture
def group(nodes: Nodes, client: huntlog.Client, hunt: str) -> str:
    """A group with one event, which a single failed attempt parks."""
    flags = ["--type=custom", "--max-deliveries=1", "--on-exhausted=park"]
    nodes.ctl("group", "create", hunt, f"--hunt={hunt}", *flags)
    client.append(events.custom(hunt, "job"), key=hunt)
    return hunt


@pytest.mark.parametrize("reason", ["NO_ROOM", "KEYS_FULL"])
def test_key_fails_at_once_and_can_be_used_later(
    client: huntlog.Client, hunt: str, room: Room, reason: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    event = events.custom(hunt, "note")
    client.append(event, key=f"{hunt}-first")
    room.refused = {APPEND}
    room.reason = reason
    with monkeypatch.context() as patch, pytest.raises(NotApplied, match=reason):
        patch.delattr(huntlog._cluster.Cluster, "_avoid")  # To avoid the node is an error.
        client.append(event, key=hunt)
    assert room.refusals == 1

    room.refused = set()
    assert not client.append(event, key=hunt)[0].duplicate


@pytest.mark.parametrize("method", [OPEN, APPEND])
def test_producer_fails_at_once_and_goes_on_later(
    client: huntlog.Client, hunt: str, payloads: Payloads, room: Room, method: str
) -> None:
    producer = client.producer()
    room.refused = {method}
    with pytest.raises(NotApplied, match="NO_ROOM"):
        producer.append(events.custom(hunt, "note", "refused"))
    assert room.refusals == 1

    room.refused = set()
    producer.append(events.custom(hunt, "note", "later"))
    assert payloads(hunt) == ["later"]


def test_unknown_outcome_outweighs_the_refusal(
    client: huntlog.Client, hunt: str, payloads: Payloads, room: Room, intercept: Any
) -> None:
    async def lose_first(attempt: int, send: Callable[[], Awaitable[Any]]) -> Any:
        response = await send()
        if attempt == 1:
            room.refused = {OPEN, APPEND}
            raise huntlog.Error("the connection broke", transient=True)
        return response

    intercept(lose_first)
    producer = client.producer()
    with pytest.raises(OutcomeUnknown, match="NO_ROOM"):
        producer.append(events.custom(hunt, "note", "unknown"))
    with pytest.raises(NotApplied, match="NO_ROOM"):
        producer.append(events.custom(hunt, "note", "refused"))

    room.refused = set()
    producer.append(events.custom(hunt, "note", "later"))
    assert payloads(hunt) == ["unknown", "later"]


@pytest.mark.parametrize("method", [OPEN, APPEND])
def test_refused_output_costs_no_attempt(
    nodes: Nodes, client: huntlog.Client, hunt: str, group: str, room: Room, method: str
) -> None:
    room.refused = {method}
    with running(client.worker(group), lambda it: events.announced(hunt, str(it.attempt))):
        until(lambda: room.refusals >= 2)
        room.refused = set()
        assert settled(nodes, group)["parked_events"] == 0
    assert announcements(client, hunt) == ["1"]


def test_worker_repeats_a_refused_settlement(
    nodes: Nodes, client: huntlog.Client, group: str, room: Room
) -> None:
    deliveries: list[huntlog.Delivery] = []
    room.refused = {WORK}
    with running(client.worker(group), deliveries.append):
        until(lambda: room.refusals >= 2)
        room.refused = set()
        assert settled(nodes, group)["parked_events"] == 0
    assert {it.attempt for it in deliveries} == {1}
