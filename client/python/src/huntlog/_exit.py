"""A failing exit status, set from an exit handler.

Python ignores what such a handler raises, and `os._exit` would skip the program's other handlers
and lose the buffers of its open files.
"""

import multiprocessing.util
import os
import sys
from typing import Any

# Python's own status if it cannot flush a standard stream at exit.
_FLUSH_FAILED = 120


class _FailingStream:
    """Wraps a stream, and fails the interpreter's last flush of it."""

    closed = False

    def __init__(self, stream: Any) -> None:
        self._stream = stream

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    def flush(self) -> None:
        self._stream.flush()
        if sys.is_finalizing():
            raise OSError("a producer has failed")


def fail_process() -> None:
    sys.stderr = _FailingStream(sys.stderr)
    # A forked child of multiprocessing never finalizes its interpreter.
    if multiprocessing.parent_process():
        multiprocessing.util.Finalize(None, _exit_child, exitpriority=-sys.maxsize)


def _exit_child() -> None:
    try:
        sys.stdout.flush()
    finally:
        os._exit(_FLUSH_FAILED)
