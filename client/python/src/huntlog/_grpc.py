"""Stands in for the package `grpc`, which is imported only with the first call to a cluster.

With grpc.aio, gRPC's fork handlers can crash a child, even one that makes no call. Other libraries
need these handlers, and gRPC decides about them once. So they are turned off only if it has not
decided by the first call, after which it does not survive a fork anyway.
"""

import functools
import importlib
import os
from types import ModuleType
from typing import Any

_FORK_SUPPORT = "GRPC_ENABLE_FORK_SUPPORT"


@functools.cache
def load() -> ModuleType:
    if _FORK_SUPPORT in os.environ:
        return importlib.import_module("grpc")
    os.environ[_FORK_SUPPORT] = "0"
    try:
        # grpcio 1.80 reads the variable on import, and 1.86 with its first channel.
        grpc = importlib.import_module("grpc")
        grpc.insecure_channel("localhost").close()
        return grpc
    finally:
        del os.environ[_FORK_SUPPORT]


def __getattr__(name: str) -> Any:
    if name.startswith("_"):  # Tools that inspect every module must not cause the import.
        raise AttributeError(name)
    return getattr(load(), name)
