"""Tracks: companion hunts in a pool that take one hunt's high-volume events."""

import asyncio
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
    if (title := await _title(cluster, f"{stem}0")) is None:
        message = f"{hunt!r} has no track in pool {pool!r}; create one with `huntctl track create`"
        raise Error(message, "NOT_FOUND")
    if not (count := _shards_in(title)):
        message = f"{stem + '0'!r} is not the first shard of a track: its title is {title!r}"
        raise Error(message, "INVALID")
    return Track(tuple(f"{stem}{shard}" for shard in range(count)))


async def shards_of(cluster: Cluster, hunt: str) -> list[str]:
    """Returns the existing shards of all tracks of a hunt, which itself need not exist."""
    await cluster.refresh()
    shards = []
    for pool in list(cluster.pools):
        stem = f"@{pool}/{unicodedata.normalize('NFC', hunt)}#"
        # Without the first shard, others may be left of a track that was made or deleted in part.
        count = _shards_in(await _title(cluster, f"{stem}0"))
        ids = [f"{stem}{shard}" for shard in range(count or limits.TRACK_SHARDS)]
        titles = await asyncio.gather(*(_title(cluster, it) for it in ids))
        for shard, title in zip(ids, titles, strict=True):
            if title is not None and (count or _shards_in(title)):
                shards.append(shard)
    return shards


async def _title(cluster: Cluster, hunt: str) -> str | None:
    if len(hunt.encode()) > limits.NAME_BYTES:
        return None
    request = pb.GetHuntRequest(hunt=hunt)
    try:
        response = await cluster.call("HuntService/GetHunt", request, pb.GetHuntResponse)
    except Error as error:
        if error.reason != "NOT_FOUND":
            raise
        return None
    return response.hunt.definition.title


def _shards_in(title: str | None) -> int:
    found = re.fullmatch(r"Track of ([1-9][0-9]*) shards", title or "")
    return int(found[1]) if found and int(found[1]) <= limits.TRACK_SHARDS else 0
