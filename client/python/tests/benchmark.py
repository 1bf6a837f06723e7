"""Measures the appends of one process, on three local nodes from JEPSEN_BINARIES."""

import argparse
import tempfile
import time
from collections import deque
from pathlib import Path

from nodes import Nodes

import huntlog
from huntlog import events


def measure(client, batch, seconds):
    producer, window, count = client.producer(), deque(), 0
    producer.append(events.hunt_created("bench", {"clues": [{"id": "a", "answers": ["b"]}]}))
    start = time.perf_counter()
    while (is_running := time.perf_counter() - start < seconds) or window:
        if is_running:
            # Building the events and checking their outcomes is part of the work.
            built = [events.custom("bench", "position", bytes(256)) for _ in range(batch)]
            window.append(producer.submit(*built))
        if not is_running or len(window) * batch > 4096:
            count += sum(outcome.accepted for outcome in window.popleft().result())
    rate = count / (time.perf_counter() - start)
    assert client.hunt("bench").revision == count + 1
    print(f"{rate:,.0f} events/s: {count:,} events of 256 bytes, {batch} in each call")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--batch", type=int, default=500, help="events in each call")
    parser.add_argument("--seconds", type=float, default=10)
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as directory,
        Nodes(Path(directory), 3) as nodes,
        huntlog.Client(nodes.endpoints) as client,
    ):
        measure(client, options.batch, options.seconds)
