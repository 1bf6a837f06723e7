"""The exceptions of failed calls, and their conversion from gRPC statuses."""

import re
from collections.abc import Mapping
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, NamedTuple, Self

from google.rpc import error_details_pb2, status_pb2

from .v1.error_pb2 import Failure

if TYPE_CHECKING:
    import grpc

    from .events import Outcome

_TRANSIENT_CODES = {
    "ABORTED",
    "CANCELLED",
    "DEADLINE_EXCEEDED",
    "INTERNAL",
    "RESOURCE_EXHAUSTED",
    "UNAVAILABLE",
    "UNKNOWN",
}

# Room can take hours to appear, so the caller gets these refusals although they have a retry delay.
_FULL = ("KEYS_FULL", "NO_ROOM")

UPGRADE_ADVICE = "upgrade the nodes and finalize the upgrade before the clients"

_OUTCOMES = {
    "NOT_APPLIED": "this request was not applied",
    "UNKNOWN": "it may or may not be applied",
}


class Cut(NamedTuple):
    """The point at which a restore has cut a partition's log."""

    # The last entry that has survived.
    log_index: int
    # The first event that was lost. The restored cluster reuses its offset.
    offset: int


class Error(Exception):
    """A failed call. A failed append is always a `NotApplied` or an `OutcomeUnknown`.

    `reason` is a stable name such as "NOT_FOUND", or empty if no node responded. `metadata` has
    the details that error.proto lists for it. `transient` says whether a retry can help soon.
    """

    def __init__(
        self,
        message: str,
        reason: str = "",
        metadata: Mapping[str, str] | None = None,
        *,
        transient: bool = False,
        retry_after: float = 0.0,
    ) -> None:
        super().__init__(message)
        self.message = message
        self.reason = reason
        self.metadata = dict(metadata or {})
        self.transient = transient
        self.retry_after = retry_after
        if "disposition" in self.metadata:
            # Without a cause, the message may state one attempt's outcome, so it is quoted.
            message = f'the last attempt failed with "{message}"'
        # The message without the words on one attempt's outcome, which `_from` puts in between.
        self._cause = self.metadata.pop("cause", message)
        self._advice = self.metadata.pop("advice", "")

    def __str__(self) -> str:
        return f"{self.reason}: {self.message}" if self.reason else self.message

    @property
    def cuts(self) -> dict[int, Cut]:
        """The cut of each partition that a HISTORY_FORKED concerns; otherwise empty."""
        indexes, offsets = (
            {int(at): int(it) for at, it in re.findall(r"(\d+):(\d+)", self.metadata.get(key, ""))}
            for key in ("cut_log_index", "cut_offset")
        )
        return {partition: Cut(indexes[partition], offsets[partition]) for partition in offsets}

    def _sentence(self, outcome: str = "") -> str:
        return "; ".join(filter(None, [self._cause, outcome, self._advice]))

    @classmethod
    def _from(cls, cause: "Error") -> Self:
        """Converts the error of one attempt. The words and the metadata agree with the class."""
        message = cause.message
        metadata = cause.metadata | {"cause": cause._cause, "advice": cause._advice}
        if issubclass(cls, OutcomeUnknown | NotApplied):
            outcome = "UNKNOWN" if issubclass(cls, OutcomeUnknown) else "NOT_APPLIED"
            if metadata.get("disposition") != outcome:
                metadata["disposition"], message = outcome, cause._sentence(_OUTCOMES[outcome])
        return cls(
            message,
            cause.reason,
            metadata,
            transient=cause.transient,
            retry_after=cause.retry_after,
        )


class InvalidSelection(Error, ValueError):
    """A node has refused the start or the filter of a read, such as text that is no cursor."""


class NotApplied(Error):
    """This call was not applied and never will be, so appending its events again is safe.

    If it has an idempotency key, an earlier call may have been applied, so keep the key.
    """


class RevisionMismatch(NotApplied):
    """A hunt is not at the expected revision. Read it, and decide again under the same key."""


class BatchRejected(NotApplied):
    """The batch is atomic, and the rules have rejected one of its events."""

    @property
    def position(self) -> int:
        """The position of that event in the batch, from 0."""
        return int(self.metadata["event"])

    @property
    def rejection(self) -> str:
        """The reason, such as "hunt_unknown"."""
        return self.metadata["reject_reason"].lower()


class KeyReused(NotApplied):
    """An earlier append with this key and other events was applied, at `metadata["log_index"]`.

    Without that entry, none of the earlier events was accepted, and the request needs a new key.
    """


class KeysFull(NotApplied):
    """The partition takes no new idempotency key until old ones expire. Producers still work."""


class OutcomeUnknown(Error):
    """The write may have been applied, or may yet be. Appending it again can duplicate it.

    After a timeout the producer keeps resending the batch, and `pending` gets its final result.
    `pending` is None if the producer can no longer find out, for example because it is fenced.
    An append with a key has no `pending`: repeat it with the same key.
    """

    pending: "Future[list[Outcome]] | None" = None

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), self.args, vars(self) | {"pending": None}  # A future cannot be pickled.


_REFUSALS: dict[str, type[NotApplied]] = {
    "BATCH_REJECTED": BatchRejected,
    "KEY_REUSED": KeyReused,
    "KEYS_FULL": KeysFull,
    "REVISION_MISMATCH": RevisionMismatch,
}


def not_applied(cause: Error) -> NotApplied:
    """Returns the error of an append that has failed for `cause`, in its most specific class."""
    return _REFUSALS.get(cause.reason, NotApplied)._from(cause)


def from_rejection(rejection: Failure) -> NotApplied:
    """Converts the `rejection` of a response to an atomic batch."""
    metadata = {**rejection.metadata, "disposition": "NOT_APPLIED"}
    return not_applied(Error(rejection.message, rejection.reason, metadata))


def from_status(address: str, status: "grpc.aio.AioRpcError") -> Error:
    """Returns a `NotApplied` only if a node says so: a broken connection proves nothing."""
    info, retry = error_details_pb2.ErrorInfo(), error_details_pb2.RetryInfo()
    for key, value in status.trailing_metadata() or ():
        if key == "grpc-status-details-bin" and isinstance(value, bytes):
            for detail in status_pb2.Status.FromString(value).details:
                if not detail.Unpack(info):
                    detail.Unpack(retry)
    kind = NotApplied if info.metadata.get("disposition") == "NOT_APPLIED" else Error
    if not info.reason:
        message = f"{address}: {status.code().name}: {status.details()}"
        return Error(message, transient=status.code().name in _TRANSIENT_CODES)
    # The other endpoints may belong to the right cluster.
    transient = retry.HasField("retry_delay") or info.reason in ("WRONG_CLUSTER", "DEADLINE")
    transient &= info.reason not in _FULL
    delay = retry.retry_delay.ToTimedelta().total_seconds()
    message = status.details() or ""
    return kind(message, info.reason, info.metadata, transient=transient, retry_after=delay)


def timed_out(timeout: float, last: Error | None) -> Error:
    cause = f"; the last attempt failed with {Error(last._sentence(), last.reason)}" if last else ""
    return Error(f"no result within {round(timeout, 3):g} s{cause}", "DEADLINE", transient=True)
