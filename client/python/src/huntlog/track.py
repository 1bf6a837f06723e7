"""Tracks: companion hunts in a pool that take one hunt's high-volume events."""

import re
import unicodedata
from dataclasses import dataclass

from xxhash import xxh3_64_intdigest

from . import _limits as limits
from ._cluster import Cluster
from .errors import Error
from .v1 import hunt_service_pb2 as pb


@dataclass(frozen=True)
class Track:
    """The shards that take a hunt's custom events in a pool. Each is an ordinary hunt.

    A player's events keep their order. They have no order against the hunt itself.
    """

    # The ids of the shards. Pass them to `read` or `subscribe` for the whole track.
    hunts: tuple[str, ...]

    def hunt_of(self, player: str) -> str:
        """Returns the id of the shard that takes a player's events, as the Rust library does."""
        name = unicodedata.normalize("NFC", player).encode()
        return self.hunts[xxh3_64_intdigest(name) % len(self.hunts) if name else 0]


async def find(cluster: Cluster, pool: str, hunt: str) -> Track:
    if pool not in cluster.pools:
        await cluster.refresh()
    if pool not in cluster.pools:
        message = f"the cluster has no pool {pool!r}; add it with `huntctl pool add`"
        raise Error(message, "NOT_FOUND")
    stem = f"@{pool}/{unicodedata.normalize('NFC', hunt)}#"
    request = pb.GetHuntRequest(hunt=f"{stem}0")
    try:
        response = await cluster.call("HuntService/GetHunt", request, pb.GetHuntResponse)
    except Error as error:
        if error.reason != "NOT_FOUND":
            raise
        message = f"{hunt!r} has no track in pool {pool!r}; create one with `huntctl track create`"
        raise Error(message, "NOT_FOUND", error.metadata) from None
    title = response.hunt.definition.title
    found = re.fullmatch(r"Track of ([1-9][0-9]*) shards", title)
    if not found or int(found[1]) > limits.TRACK_SHARDS:
        message = f"{request.hunt!r} is not the first shard of a track: its title is {title!r}"
        raise Error(message, "INVALID")
    return Track(tuple(f"{stem}{shard}" for shard in range(int(found[1]))))
