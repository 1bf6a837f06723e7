import asyncio
import queue
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from nodes import until

import huntlog
from huntlog import _cluster, _limits, _stream, events


@pytest.fixture
def group(nodes, client):
    """Creates a group of the hunts' custom events, and appends one for each player."""

    def group(hunts, players, *flags):
        flags += ("--type", "custom", "--ordering", "player", "--backoff", "10ms")
        nodes.ctl("group", "create", hunts[0], *(f"--hunt={it}" for it in hunts), *flags)
        for hunt in hunts:
            client.producer().append(*(events.custom(hunt, "job", player=it) for it in players))
        return hunts[0]

    return group


@contextmanager
def running(worker, handler):
    with ThreadPoolExecutor() as pool:
        result = pool.submit(worker.run, handler)
        try:
            yield result
        finally:
            worker.stop()


def announcements(client, hunts):
    return [it.event.announced.text for it in client.read(hunts, kinds="announced")]


def settled(nodes, group):
    """Waits until the group has nothing left to deliver, and returns its state."""
    until(lambda: nodes.query("group", "get", group)["lag_events"] == 0)
    return nodes.query("group", "get", group)


def test_each_way_a_handler_can_end(nodes, client, group, new_hunt):
    hunt, elsewhere = new_hunt(0), new_hunt(1)
    failures = {
        "retry": huntlog.Retry("later", delay=0),
        "bug": StopIteration(),
        "exit": SystemExit(),
        "down": huntlog.Unavailable("database", delay=0),
        "park": huntlog.Park("never"),
    }
    outputs = {
        "invalid": events.announced(hunt, ""),
        "foreign": events.announced(elsewhere, "foreign"),
        "rejected": events.hunt_started(hunt),
        "no-event": "text",
    }
    name = group([hunt], ["fine", *failures, *outputs], "--on-rejected", "retry")

    def handler(delivery):
        player = delivery.events[0].event.player
        if player in failures:
            raise failures.pop(player)
        return outputs.pop(player, events.announced(hunt, f"{player} {delivery.attempt}"))

    with running(client.worker(name), handler) as result:
        assert settled(nodes, name)["parked_events"] == 1
    result.result()
    counted = ["retry", "bug", "exit", "invalid", "foreign", "rejected", "no-event"]
    expected = ["fine 1", "down 1", *(f"{player} 2" for player in counted)]
    assert sorted(announcements(client, [hunt, elsewhere])) == sorted(expected)


def test_the_stored_reason_has_only_the_type_of_an_exception(nodes, client, group, hunt, caplog):
    name = group([hunt], ["ada"], "--max-deliveries", "1", "--on-exhausted", "park")

    def handler(delivery):
        raise KeyError("Ada Lovelace")

    with running(client.worker(name), handler):
        settled(nodes, name)
    assert [it["reason"] for it in nodes.query("group", "parked", "list", name)] == ["KeyError"]
    assert "Ada Lovelace" in caplog.text


def test_timed_out_handler_keeps_its_key_until_it_ends(nodes, client, group, hunt):
    name, order, other_ran = group([hunt], ["slow"]), [], threading.Event()

    def handler(delivery):
        if delivery.events[0].event.player == "other":
            other_ran.set()
            return None
        if delivery.attempt == 1:
            # By the time that a later event is handled, the second attempt has been delivered.
            delivery.cancelled.wait(30)
            until(lambda: nodes.query("group", "get", name)["retrying_keys"] == 1)
            client.producer().append(events.custom(hunt, "job", player="other"))
            other_ran.wait(30)
        order.append(delivery.attempt)
        return events.announced(hunt, str(delivery.attempt))

    with running(client.worker(name, handler_timeout=0.3), handler):
        settled(nodes, name)
    assert order == sorted(order) and order[0] == 1
    assert announcements(client, hunt) == [str(order[-1])]


def test_async_worker_finishes_its_handlers_when_cancelled(nodes, client, group, new_hunt):
    hunts = [new_hunt(0), new_hunt(1)]
    name = group(hunts, ["ada", "bob"])

    async def main():
        all_started, finish = asyncio.Barrier(5), asyncio.Event()

        async def handler(delivery):
            await all_started.wait()
            await finish.wait()
            yield events.announced(delivery.events[0].event.hunt, "done")

        async with huntlog.AsyncClient(nodes.endpoints) as client, asyncio.timeout(30):
            task = asyncio.create_task(client.worker(name).run(handler))
            await all_started.wait()
            task.cancel()
            finish.set()
            await asyncio.wait([task])
            assert task.cancelled()

    asyncio.run(main())
    state = nodes.query("group", "get", name)
    assert (state["lag_events"], state["workers"]) == (0, 0)
    assert announcements(client, hunts) == ["done"] * 4


def test_leader_change_keeps_a_delivery_and_lease_end_cancels_it(nodes, client, group, hunt):
    name, started, finish = group([hunt], ["ada"]), queue.Queue(), threading.Event()

    def outlast_leader(delivery):
        started.put(delivery)
        finish.wait(30)

    with running(client.worker(name), outlast_leader):
        delivery = started.get(timeout=30)
        nodes.kill(nodes.leaders()[0])
        nodes.heal()
        finish.set()
        settled(nodes, name)
    assert started.empty() and not delivery.cancelled.is_set()

    nodes.ctl("group", "update", name, "--lease", "2s")
    client.producer().append(events.custom(hunt, "job", player="ada"))
    finish.clear()
    with running(client.worker(name), outlast_leader):
        delivery = started.get(timeout=30)
        nodes.signal(signal.SIGSTOP, *nodes.processes)
        is_cancelled = delivery.cancelled.wait(30)
        finish.set()
        nodes.heal()
        assert is_cancelled and started.get(timeout=30).events == delivery.events


def test_worker_starts_while_a_partition_is_down(nodes, group, hunt, monkeypatch):
    name, connect, outage = group([hunt], ["ada"]), _cluster.Cluster.connect, []

    async def fail_for_a_while(cluster, partition, timeout):
        if partition == 1 and len(outage) < 17:  # The backoffs add up to more than the timeout.
            outage.append(partition)
            raise huntlog.NotApplied("an outage", "NO_LEADER", transient=True)
        return await connect(cluster, partition, timeout)

    monkeypatch.setattr(_cluster.Cluster, "connect", fail_for_a_while)
    with huntlog.Client(nodes.endpoints, timeout=1.5) as client:
        with running(client.worker(name), lambda _: None) as result:
            settled(nodes, name)
            until(lambda: len(outage) == 17 or result.done())
        result.result()


def test_renewal_may_be_granted_before_the_attachment(nodes, client, group, hunt, monkeypatch):
    name, read, held = group([hunt], ["ada"]), _stream.Stream.read, {}

    async def grant_first(stream, timeout, **options):
        if stream in held:
            return held.pop(stream)
        response = await read(stream, timeout, **options)
        if hasattr(response, "attached") and response.HasField("attached"):
            held[stream] = response
            return type(response)(alive=100)
        return response

    monkeypatch.setattr(_stream.Stream, "read", grant_first)
    handled = threading.Event()
    with running(client.worker(name), lambda _: handled.set()) as result:
        until(lambda: handled.is_set() or result.done())
    result.result()
    assert handled.is_set()


def test_permanent_refusals_end_the_worker(client, group, hunt):
    with pytest.raises(huntlog.Error, match="GROUP_UNKNOWN"):
        client.worker("missing").run(print)
    name, handled = group([hunt], ["ada"]), threading.Event()
    with running(client.worker(name, name="twin"), lambda _: handled.set()) as first:
        assert handled.wait(30)
        with running(client.worker(name, name="twin"), lambda _: None):
            assert first.exception(30).reason == "WORKER_FENCED"


def test_hung_handlers_hold_only_their_keys_up_to_a_limit(nodes, client, group, hunt, monkeypatch):
    monkeypatch.setattr(_limits, "OVERDUE_HANDLERS", 1)
    name, finish, handled = group([hunt], ["hung-1", "hung-2"]), threading.Event(), queue.Queue()

    def handler(delivery):
        handled.put(player := delivery.events[0].event.player)
        finish.wait(30 if player.startswith("hung") else 0)

    with running(client.worker(name, concurrency=1, handler_timeout=0.2), handler) as result:
        assert {handled.get(timeout=10) for _ in range(2)} == {"hung-1", "hung-2"}
        client.producer().append(events.custom(hunt, "job", player="fine"))
        assert handled.get(timeout=10) == "fine"
        client.producer().append(events.custom(hunt, "job", player="hung-3"))
        assert result.exception(10).reason == "HANDLERS_HUNG"
    finish.set()
    assert nodes.query("group", "get", name)["workers"] == 0


def test_faults_of_the_worker_use_up_no_attempt(nodes, client, group, hunt, monkeypatch):
    name = group([hunt], ["ada"], "--max-deliveries", "1", "--on-exhausted", "park")

    async def generator():
        yield

    async def run_blocking_handler():
        async with huntlog.AsyncClient(nodes.endpoints) as client:
            await client.worker(name).run(lambda _: None)

    for handler in (None, lambda: None, lambda _: generator()):
        with pytest.raises(TypeError, match="handler"):
            client.worker(name).run(handler)
    with pytest.raises(TypeError, match="blocking handler"):
        asyncio.run(run_blocking_handler())
    with monkeypatch.context() as patch, pytest.raises(ZeroDivisionError):
        patch.setattr(huntlog._threads.Threads, "submit", lambda *_: 1 / 0)
        client.worker(name).run(print)

    send, refusals = _cluster.Cluster.send, [huntlog.NotApplied("no right", "FORBIDDEN")]

    async def refuse_once(cluster, node, partition, method, *rest):
        if method == "EventService/Append" and refusals:
            raise refusals.pop()
        return await send(cluster, node, partition, method, *rest)

    monkeypatch.setattr(_cluster.Cluster, "send", refuse_once)
    with running(client.worker(name), lambda it: events.announced(hunt, str(it.attempt))):
        assert settled(nodes, name)["parked_events"] == 0
    assert announcements(client, hunt) == ["1"]


IN_A_THREAD = """
import sys, threading, huntlog
worker = huntlog.Client().worker(sys.argv[1], handler_timeout=0.1)

def hang(delivery):
    print(delivery.attempt)
    worker.stop()
    threading.Event().wait()

threading.Thread(target=worker.run, args=[hang]).start()
"""


def test_worker_outlives_the_main_thread_and_exits_despite_a_hung_handler(python, group, hunt):
    assert python(IN_A_THREAD, group([hunt], ["ada"])).communicate(timeout=30)[0] == "1\n"
