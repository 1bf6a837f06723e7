"""What the client knows of one node."""

import asyncio
import math
from dataclasses import dataclass, field

from ._connection import Connection
from ._names import Name


@dataclass
class Node:
    address: str
    name: Name
    connection: Connection | None = None
    connecting: asyncio.Lock = field(default_factory=asyncio.Lock)
    # Whether it has ever accepted a connection, and whether it has not been silent since.
    has_responded: bool = False
    is_reachable: bool = False
    # After failures, nodes take turns in the order of this time.
    turn: float = 0.0
    # Until this time, a hint that this node leads is ignored.
    avoided_until: float = 0.0
    penalty: float = 0.0
    # The reason for which the last attempt to connect failed.
    refusal: str = ""
    # The time at which another cluster first responded at this address.
    foreign_since: float = math.inf
    id: int = 0
    # The highest feature level of its release.
    level_max: int = 0
    # For each partition, the last election that it has reported or missed.
    terms: dict[int, int] = field(default_factory=dict)
    # The terms in its last report, also those without a leader.
    reported_terms: dict[int, int] = field(default_factory=dict)
    # The partitions that it has led since the client connected.
    has_led: set[int] = field(default_factory=set)
    times_left: int = 0

    def is_connected(self) -> bool:
        return self.connection is not None and self.connection.is_ready()
