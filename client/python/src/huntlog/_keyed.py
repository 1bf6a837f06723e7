"""Appends with an idempotency key. Every attempt is safe, so they need no session."""

import secrets
import time

from . import _limits as limits
from ._cluster import Cluster
from ._session import is_conditional
from .errors import NotApplied, OutcomeUnknown, from_rejection, not_applied
from .events import Outcome
from .producer import prepare
from .v1 import event_service_pb2 as pb


async def append(cluster: Cluster, batch: pb.Batch, timeout: float) -> list[Outcome]:
    if not 0 < (size := len(batch.idempotency_key.encode())) <= limits.KEY_BYTES:
        raise NotApplied(f"a key has 1 to {limits.KEY_BYTES} bytes, not {size}", "INVALID")
    if is_conditional(batch):
        # A seeded generator could repeat the id of a refused attempt, and so get its refusal.
        batch.attempt = secrets.randbits(64)
    partition, prepared = await prepare(cluster, batch, timeout)
    request, left = pb.AppendRequest(batch=batch), prepared.deadline - time.monotonic()
    try:
        method = "EventService/Append"
        response = await cluster.write(partition, method, request, pb.AppendResponse, left)
    except NotApplied as error:
        raise not_applied(error) from None
    if response.HasField("rejection"):
        raise from_rejection(response.rejection)
    if response.outcomes_dropped:
        message = "this key's batch was decided earlier, but its outcomes are no longer stored"
        raise OutcomeUnknown(message, "OUTCOMES_DROPPED")
    return [Outcome(response.partition, it, response) for it in response.outcomes]
