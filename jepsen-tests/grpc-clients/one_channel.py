"""Behaves like the examples, but with the manual's settings for one channel to all nodes."""

import os
import sys
import threading
import time
from contextlib import contextmanager
from pathlib import Path

import grpc

from huntlog.v1.event_pb2 import Custom, Event
from huntlog.v1.event_service_pb2 import AppendRequest, Batch, SubscribeRequest
from huntlog.v1.event_service_pb2_grpc import EventServiceStub

RETRIED = {"UNAVAILABLE", "DEADLINE_EXCEEDED", "RESOURCE_EXHAUSTED", "CANCELLED", "INTERNAL"}

service_config, ca_file, hunt, target = sys.argv[1:]
credentials = grpc.composite_channel_credentials(
    grpc.ssl_channel_credentials(Path(ca_file).read_bytes()),
    grpc.access_token_call_credentials(os.environ["TOKEN"]),
)
options = [
    ("grpc.service_config", service_config),
    ("grpc.default_authority", "huntlog.example"),
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 3_000),
    ("grpc.http2.ping_timeout_ms", 3_000),
    ("grpc.keepalive_permit_without_calls", 1),
]
cluster = EventServiceStub(grpc.secure_channel(target, credentials, options))


@contextmanager
def attempt():
    try:
        yield
    except grpc.RpcError as error:
        if error.code().name not in RETRIED:
            raise
        time.sleep(0.1)


def follow():
    """Has no watchdog, so that only keepalive moves it from a frozen node."""
    offset = 0
    while True:
        with attempt():
            for page in cluster.Subscribe(SubscribeRequest(from_offset=offset)):
                for committed in page.events:
                    text = committed.event.custom.payload.decode()
                    sys.stdout.write(f"event {committed.offset} {text}\n")
                offset = page.next_offset


def append(note):
    event = Event(hunt=hunt, custom=Custom(type="note", payload=note.encode()))
    request = AppendRequest(batch=Batch(idempotency_key=f"{hunt}/{note}", events=[event]))
    while True:
        with attempt():
            return cluster.Append(request, timeout=2)


threading.Thread(target=follow, daemon=True).start()
for line in sys.stdin:
    sys.stdout.write(f"accepted at offset {append(line.strip()).outcomes[0].accepted.offset}\n")
