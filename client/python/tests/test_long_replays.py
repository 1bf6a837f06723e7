"""Reads of the past that outlast the client's timeout. The node's slowness is simulated."""

import asyncio

import pytest

import huntlog
from huntlog import _connection, _stream

TIMEOUT = 1.0


@pytest.fixture
def hasty(client, hunt):
    client.hunt(hunt)
    client._async._cluster.timeout = TIMEOUT
    return client


def test_only_progress_extends_only_the_default_timeout(hasty, hunt, monkeypatch):
    original, steps, used = _connection.Connection.call, [], set()

    async def refuse():
        await asyncio.sleep(TIMEOUT / 4)
        raise huntlog.Error("", "DEADLINE", {"progress_ppm": str(steps.pop(0))}, transient=True)

    def call(connection, method, *rest, **options):
        if method == "HuntService/GetHunt" and steps:
            used.add(connection)
            return refuse()
        return original(connection, method, *rest, **options)

    monkeypatch.setattr(_connection.Connection, "call", call)
    steps[:] = range(1, 6)
    assert hasty.hunt(hunt).id == hunt and len(used) == 1
    for progress, timeout in [([0] * 9, None), (range(1, 9), TIMEOUT / 2)]:
        steps[:] = progress
        with pytest.raises(huntlog.Error, match="DEADLINE"):
            hasty.hunt(hunt, timeout=timeout)


def test_history_has_only_the_callers_deadline(hasty, hunt, monkeypatch):
    original = _stream.Stream.read

    async def read(*arguments):
        await asyncio.sleep(0.6 * TIMEOUT)
        return await original(*arguments)

    monkeypatch.setattr(_stream.Stream, "read", read)
    assert hasty.history(hunt)
    with pytest.raises(huntlog.Error, match="DEADLINE"):
        hasty.history(hunt, timeout=0.1)
