"""Erasing a player and deleting a hunt, in the hunt and in its tracks."""

import uuid
from collections.abc import Callable

from . import _keyed
from . import _limits as limits
from ._cluster import Cluster
from .errors import Error, NotApplied
from .track import shards_of
from .v1.event_pb2 import Event
from .v1.event_service_pb2 import Batch
from .v1.hunt_service_pb2 import GetPlayerRequest, GetPlayerResponse


async def erase(
    cluster: Cluster, hunt: str, events: Callable[[str], list[Event]], player: str | None = None
) -> list[str]:
    """Appends to the hunt first, so that its refusal leaves the tracks alone."""
    hunts = [hunt, *await shards_of(cluster, hunt)]
    if player is not None:
        await _check_player(cluster, hunts, player)
    for done, current in enumerate(hunts):
        try:
            await _append(cluster, current, events(current))
        except Error as cause:
            if not done and isinstance(cause, NotApplied):
                raise
            error, left = Error._from(cause), ", ".join(hunts[done:])
            error.message = f"not finished in {left}: {cause.message}; repeat the call to finish"
            raise error from None
    return hunts[1:]


async def _check_player(cluster: Cluster, hunts: list[str], player: str) -> None:
    """Asks the nodes whether there is anything to erase, in the hunt or in a shard."""
    await cluster.check_nodes_understand("the search for a player's events", limits.LEVEL)
    for hunt in hunts:
        request = GetPlayerRequest(hunt=hunt, player=player, search_events=True)
        try:
            await cluster.call("HuntService/GetPlayer", request, GetPlayerResponse)
            return
        except Error as error:
            if error.reason != "NOT_FOUND":
                raise
    message = (
        f"no event of hunt {hunts[0]!r} or its tracks has the player {player!r}, or there is no "
        "such hunt; a compaction removes the texts that were sent to a missing hunt"
    )
    raise NotApplied(message, "NOT_FOUND")


async def _append(cluster: Cluster, hunt: str, events: list[Event]) -> None:
    batch = Batch(events=events, idempotency_key=f"erasure-{uuid.uuid4().hex}")
    rejection = (await _keyed.append(cluster, batch, cluster.timeout))[-1].rejection
    if rejection == "hunt_unknown":
        raise NotApplied(f"there is no hunt {hunt!r}", "NOT_FOUND")
    if rejection == "illegal_transition":
        raise NotApplied(f"finish or cancel hunt {hunt!r} before deleting it", "INVALID")
    if rejection not in (None, "hunt_deleted"):
        raise NotApplied(f"rejected in {hunt!r}: {rejection}", "INVALID")
