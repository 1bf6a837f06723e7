"""Runs a producer, subscribers and workers under faults, and has huntlog-jepsen judge the history.

Each node gets a network namespace, so this must run in private namespaces: see scripts/python.
The workers copy each hunt into another. The history records that as appends which were
acknowledged at the positions of the originals, so a lost, repeated or reordered copy is invalid.
"""

import argparse
import itertools
import json
import logging
import os
import random
import signal
import subprocess
import sys
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from nodes import BINARIES, Nodes, until

import huntlog
from huntlog import _cluster, events

HUNTS = 4
FAULTS = ("kill-leader", "pause-leader", "partition-leader", "isolate-leader")
BUGS = ("batch-renumbered", "output-dropped", "output-without-ack")


class History:
    def __init__(self):
        self.lines, self._lock, self._processes = [], threading.Lock(), itertools.count()

    def add(self, process, type, f, value):
        with self._lock:
            line = {"index": len(self.lines), "time": time.monotonic_ns(), "process": process}
            self.lines.append(json.dumps(line | {"type": type, "f": f, "value": value}) + "\n")

    def invoke(self, f, **value):
        """Records an invocation, and returns the function that records its end."""
        process = next(self._processes)
        self.add(process, "invoke", f, value)
        return lambda type, **result: self.add(process, type, f, value | result)


def entry(committed):
    """An event's position among its hunt's values, and its value."""
    return committed.revision - 2, int(committed.event.custom.payload)


def produce(history, producer, hunt, values, done):
    thread = threading.current_thread().name  # Only the calls of one thread have an order.
    while not done.wait(0.01):
        batch = [next(values) for _ in range(random.randint(1, 4))]
        call = {"key": hunt, "producer": thread, "seq": batch[0], "batch": len(batch)}
        ends = [history.invoke("append", **call, v=value) for value in batch]
        try:
            built = [events.custom(hunt, "value", str(value)) for value in batch]
            outcomes = producer.append(*built, timeout=random.choice([0.003, 0.3, 30, 30, 30]))
        except huntlog.Error as error:
            for end in ends:
                end("fail" if isinstance(error, huntlog.NotApplied) else "info")
        else:
            for end, outcome in zip(ends, outcomes, strict=True):
                end("ok", offset=outcome.revision - 2)


def follow(history, subscription, hunt):
    end = history.invoke("poll", key=hunt, sub=hunt)
    for committed in subscription:
        if committed.event.HasField("hunt_cancelled"):
            return end("ok", entries=[])
        end("ok", entries=[entry(committed)])
        end = history.invoke("poll", key=hunt, sub=hunt)


def read(history, client, hunt):
    end = history.invoke("read", key=hunt, **{"from": 0})
    entries = [entry(committed) for committed in client.read(hunt, kinds="custom")]
    end("ok", entries=entries, end=len(entries))
    return entries


def ip(command):
    subprocess.run(["ip", *command.split()], check=True)


def nodes_in_namespaces(directory, partitions):
    links = subprocess.run(["ip", "-json", "link"], check=True, capture_output=True).stdout
    if os.getpid() != 1 or any("UP" in link["flags"] for link in json.loads(links)):
        sys.exit("this needs its own namespaces: use scripts/python")
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
    ip("link add hub up type bridge")
    ip("address add 10.0.0.9/24 dev hub")
    for n in (1, 2, 3):
        ip(f"netns add n{n}")
        ip(f"link add port{n} up master hub type veth peer name eth0 netns n{n}")
        ip(f"-n n{n} address add 10.0.0.{n}/24 dev eth0")
        ip(f"-n n{n} link set eth0 up")
        ip(f"-n n{n} link set lo up")
    addresses = [f"10.0.0.{n}:{port}" for n in (1, 2, 3) for port in (7650, 7651, 7652)]
    flags, wrapper = ["--security-insecure=true"], lambda n: ["ip", "netns", "exec", f"n{n}"]
    return Nodes(directory, 3, partitions, flags, addresses, wrapper)


def inject(history, nodes, fault, partition):
    leader = nodes.leaders()[partition]
    cut, mend = {
        "kill-leader": (lambda: nodes.kill(leader), nodes.heal),
        "pause-leader": (lambda: nodes.signal(signal.SIGSTOP, leader), nodes.heal),
        # Clients still reach the leader, but its peers do not.
        "partition-leader": (lambda: route(leader, "add"), lambda: route(leader, "delete")),
        "isolate-leader": (
            lambda: ip(f"link set port{leader} nomaster"),
            lambda: ip(f"link set port{leader} master hub"),
        ),
    }[fault]
    cut()
    history.add("nemesis", "info", fault, {"phase": "start", "nodes": [leader]})
    time.sleep(random.uniform(0.5, 4))  # Both shorter and longer than a lease and an attempt.
    mend()
    history.add("nemesis", "info", fault, {"phase": "stop", "nodes": [leader]})
    nodes.heal()


def route(node, action):
    for peer in {1, 2, 3} - {node}:
        ip(f"-n n{node} route {action} blackhole 10.0.0.{peer}")


def plant(bug):
    """Breaks the library for one call in ten, to show that the run can fail."""
    send, append = _cluster.Cluster.send, huntlog.AsyncWorker._append

    async def renumber(cluster, node, partition, method, *rest):
        response = await send(cluster, node, partition, method, *rest)
        if method == "EventService/Append" and random.random() < 0.1:
            raise huntlog.NotApplied("a lost response", "SESSION_UNKNOWN")
        return response

    async def spoil_output(worker, partition, receipt, output):
        if random.random() >= 0.1:
            await append(worker, partition, receipt, output)
        elif bug == "output-without-ack":
            await huntlog.AsyncProducer(worker._cluster, None, "").append(*output)
            raise huntlog.Unavailable("a lost response", 0)

    if bug == "batch-renumbered":
        _cluster.Cluster.send = renumber
    else:
        huntlog.AsyncWorker._append = spoil_output


def run(history, nodes, client, pool, options):
    # Each hunt has a copy in its own partition.
    names, copies = (f"hunt-{n}" for n in itertools.count()), {}
    for n in range(HUNTS):
        hunt, copy = (next(it for it in names if client.locate(it) == n % 2) for _ in range(2))
        copies[hunt] = copy
        for name in (hunt, copy):
            definition = {"clues": [{"id": "a", "answers": ["b"]}]}
            client.producer().append(events.hunt_created(name, definition))
    policy = ["--type=custom", "--lease=2s", "--key-batch=16", "--max-deliveries=0"]
    nodes.ctl("group", "create", "copy", *policy, *(f"--hunt={hunt}" for hunt in copies))
    if options.bug:
        plant(options.bug)

    def copy_values(delivery):
        for it in delivery.events:
            yield events.custom(copies[it.event.hunt], "copy", it.event.custom.payload)

    def start_worker():
        workers.append(client.worker("copy"))
        tasks.append(pool.submit(workers[-1].run, copy_values))

    producer, values, done, workers = client.producer(), itertools.count(1), threading.Event(), []
    tasks = [pool.submit(follow, history, client.subscribe(it), it) for it in copies]
    producing = [pool.submit(produce, history, producer, it, values, done) for it in [*copies] * 2]
    start_worker()
    for n in range(options.faults):
        # Keys move between workers during each fault.
        start_worker()
        inject(history, nodes, FAULTS[n % len(FAULTS)], partition=n // len(FAULTS) % 2)
        workers[-2].stop()
    time.sleep(2)
    done.set()
    for task in producing:
        task.result()

    # These appends follow any batch that is still being resent, and end the subscriptions.
    for hunt in copies:
        producer.append(events.event(hunt, "hunt_cancelled"))
    until(lambda: nodes.query("group", "get", "copy")["lag_events"] == 0, 120)
    workers[-1].stop()
    for task in tasks:
        task.result(60)
    for hunt, copy in copies.items():
        originals = {value: position for position, value in read(history, client, hunt)}
        for value, position in originals.items():
            history.invoke("append", key=copy, producer=copy, seq=position + 1, v=value)(
                "ok", offset=position
            )
        read(history, client, copy)
        producer.append(events.event(copy, "hunt_cancelled"))
        kinds = ["custom", "hunt_cancelled"]
        follow(history, client.subscribe(copy, kinds=kinds, start="beginning"), copy)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("out", type=Path, help="a new directory for the history and the logs")
    parser.add_argument("--faults", type=int, default=16)
    parser.add_argument("--bug", choices=BUGS)
    options, history = parser.parse_args(), History()
    options.out.mkdir()
    logging.basicConfig(filename=options.out / "client.log", format="%(asctime)s %(message)s")
    with (
        nodes_in_namespaces(options.out, 2) as nodes,
        huntlog.Client(nodes.endpoints, timeout=30) as client,
    ):
        run(history, nodes, client, ThreadPoolExecutor(64), options)
    (options.out / "history.jsonl").write_text("".join(history.lines))
    check = [BINARIES / "huntlog-jepsen", "check", options.out / "history.jsonl"]
    return subprocess.run([*check, "--min-ok=100", f"--min-faults={options.faults}"]).returncode


if __name__ == "__main__":
    status = 4  # As in huntlog-jepsen: the harness has failed.
    try:
        status = main()
    except Exception:
        traceback.print_exc()
    os._exit(status)  # After a failure, the clients' threads would never end.
