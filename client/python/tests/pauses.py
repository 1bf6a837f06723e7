"""Measures the pause of each kind of call when the leader fails. Run it with scripts/python.

Each kind has its own client with default settings. A pause is the longest time between two results.
The election ends when another node reports the new leader.
"""

import argparse
import itertools
import logging
import signal
import statistics
import subprocess
import tempfile
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import grpc
from faults import ip, nodes_in_namespaces, route

import huntlog
from huntlog import events
from huntlog.v1.admin_service_pb2 import WatchClusterRequest
from huntlog.v1.admin_service_pb2_grpc import AdminServiceStub

KINDS = ("session", "key", "read", "first-call", "worker", "subscription")
FAILURES = ("killed", "frozen", "cut-off", "cut-from-peers")


def fail(stack, nodes, leader, failure):
    if failure == "killed":
        nodes.signal(signal.SIGKILL, leader)
        stack.callback(nodes.wait, leader)
    elif failure == "frozen":
        nodes.signal(signal.SIGSTOP, leader)
    elif failure == "cut-off":
        ip(f"link set port{leader} nomaster")
        stack.callback(ip, f"link set port{leader} master hub")
    else:
        route(leader, "add")
        stack.callback(route, leader, "delete")


def start_callers(stack, endpoints):
    """Returns the times of each kind's results, which grow until `stack` is closed."""
    times, done, hunt = {kind: [] for kind in KINDS}, threading.Event(), uuid.uuid4().hex
    client = {kind: stack.enter_context(huntlog.Client(endpoints)) for kind in KINDS}
    producer, note = client["session"].producer(), events.custom(hunt, "note")
    producer.append(events.hunt_created(hunt, {"clues": [{"id": "a", "answers": ["b"]}]}))
    client["worker"].create_group(hunt, hunts=hunt, key_batch=64)
    worker, subscription = client["worker"].worker(hunt), client["subscription"].subscribe(hunt)

    def repeat(kind, call):
        while not done.wait(0.01):
            call()
            times[kind].append(time.monotonic())

    def first_call():
        with huntlog.Client(endpoints) as new:
            new.append(note, key=uuid.uuid4().hex)

    def follow():
        for _ in subscription:
            times["subscription"].append(time.monotonic())

    pool = stack.enter_context(ThreadPoolExecutor(len(KINDS)))
    for task in (
        pool.submit(repeat, "session", lambda: producer.append(note)),
        pool.submit(repeat, "key", lambda: client["key"].append(note, key=uuid.uuid4().hex)),
        pool.submit(repeat, "read", lambda: client["read"].scoreboard(hunt)),
        pool.submit(repeat, "first-call", first_call),
        pool.submit(worker.run, lambda _: times["worker"].append(time.monotonic())),
        pool.submit(follow),
    ):
        stack.callback(task.result)
    for stop in (done.set, worker.stop, subscription.close):
        stack.callback(stop)
    return times


def start_program(stack, endpoints, program):
    """Does the same with the callers of another program, which prints the kind of each result."""
    times, command = {}, [program, uuid.uuid4().hex, *endpoints]
    process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))

    def listen():
        for line in process.stdout:
            times.setdefault(line.strip(), []).append(time.monotonic())
        assert process.wait() == -signal.SIGKILL, f"{program} has failed"

    process.stdout.readline()
    stack.callback(stack.enter_context(ThreadPoolExecutor(1)).submit(listen).result)
    stack.callback(process.kill)
    return times


def measure(nodes, failure, start):
    """Returns each kind's pause, and the time from the election to its next result."""
    nodes.heal()
    leader = nodes.leaders()[0]
    endpoints = [nodes.addresses[n] for n in sorted(nodes.addresses, key=lambda n: n != leader)]
    options = [("grpc.enable_http_proxy", 0)]
    with ExitStack() as stack, grpc.insecure_channel(endpoints[1], options) as channel:
        times = start(stack, endpoints)
        reports = AdminServiceStub(channel).WatchCluster(WatchClusterRequest(), timeout=30)
        time.sleep(1)
        failed = time.monotonic()
        fail(stack, nodes, leader, failure)
        next(it for it in reports if it.partitions[0].leader_id not in (0, leader))
        elected = time.monotonic()
        time.sleep(4)
        results = {"(election)": (elected - failed, 0)}
        for kind in sorted(times):
            gaps = list(itertools.pairwise([*times[kind], time.monotonic()]))
            pause = max(end - start for start, end in gaps if end > failed)
            results[kind] = pause, next(end for _, end in gaps if end > elected) - elected
    return results


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--failure", choices=FAILURES, action="append")
    parser.add_argument("--program", help="measure its callers; see scripts/measure/failover")
    options = parser.parse_args()
    start = partial(start_program, program=options.program) if options.program else start_callers
    logging.basicConfig(level=logging.ERROR)
    print(f"{'ms: median, worst':30}{'pause':>14}{'after election':>16}")
    with tempfile.TemporaryDirectory() as scratch, nodes_in_namespaces(Path(scratch), 1) as nodes:
        for failure in options.failure or FAILURES:
            rounds = [measure(nodes, failure, start) for _ in range(options.rounds)]
            for kind in rounds[0]:
                columns = zip(*(it[kind] for it in rounds), strict=True)
                cells = (
                    f"{1e3 * statistics.median(it):7.0f}{1e3 * max(it):7.0f}" for it in columns
                )
                print(f"{failure:16}{kind:14}{'  '.join(cells)}", flush=True)
