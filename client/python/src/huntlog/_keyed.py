"""Appends with an idempotency key. Every attempt is safe, so they need no session."""

import time

from . import _limits as limits
from ._cluster import Cluster
from .errors import Error, KeyReused, KeysFull, NotApplied, OutcomeUnknown
from .events import Outcome
from .producer import prepare
from .v1 import event_service_pb2 as pb

# These refusals hold for every attempt, also for one whose response was lost.
_DECIDED = ("KEY_REUSED", "REVISION_MISMATCH")
_REFUSALS = {"KEY_REUSED": KeyReused, "KEYS_FULL": KeysFull}


async def append(cluster: Cluster, batch: pb.Batch, timeout: float) -> list[Outcome]:
    if not 0 < (size := len(batch.idempotency_key.encode())) <= limits.KEY_BYTES:
        raise NotApplied(f"a key has 1 to {limits.KEY_BYTES} bytes, not {size}", "INVALID")
    partition, prepared = await prepare(cluster, batch, timeout)
    request, unanswered = pb.AppendRequest(batch=batch), 0

    async def attempt(timeout: float) -> pb.AppendResponse:
        nonlocal unanswered
        node = await cluster.connect(partition, timeout)
        unanswered += 1
        try:
            method = "EventService/Append"
            return await cluster.send(node, partition, method, request, pb.AppendResponse, timeout)
        except NotApplied as refusal:
            unanswered -= 1
            refusal.transient &= refusal.reason != "KEYS_FULL"  # Keys take hours to expire.
            raise

    try:
        response = await cluster.retry(partition, attempt, prepared.deadline - time.monotonic())
    except Error as error:
        if error.reason == "INVALID" and "batch.session" in error.message:
            message = "the node is too old for idempotency keys, which need huntlog 0.11.0"
            error = Error(message, "FEATURE_LEVEL")
        if unanswered and error.reason not in _DECIDED:
            raise OutcomeUnknown._from(error) from None
        raise _REFUSALS.get(error.reason, NotApplied)._from(error) from None
    if response.outcomes_dropped:
        message = "this key's batch was decided earlier, but its outcomes are no longer stored"
        raise OutcomeUnknown(message, "OUTCOMES_DROPPED")
    return [Outcome(response.partition, it, response) for it in response.outcomes]
