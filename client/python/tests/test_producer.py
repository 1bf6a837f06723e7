import asyncio
import gc
import pickle
import signal
import subprocess
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor

import pytest

import huntlog
from huntlog import ExpectedRevision, NotApplied, OutcomeUnknown, _limits, events


def note(hunt, text):
    return events.custom(hunt, "note", str(text))


def refusal(call, *arguments, **options):
    with pytest.raises(NotApplied) as raised:
        call(*arguments, **options)
    return raised.value.reason


def test_outcomes(client, hunt):
    attempt = events.clue_attempted(hunt, "ada", "bollard", "Seven!")
    solved, again = client.producer().append(attempt, attempt)
    assert solved.has_effect("clue_solved") and solved.revision == 4 and not solved.rejection
    assert (again.accepted, again.offset, again.rejection) == (False, None, "clue_solved")


def test_a_finished_append_is_freed_without_the_cycle_collector(client, hunt):
    producer = client.producer()
    gc.disable()
    try:
        future = weakref.ref(producer.submit(note(hunt, "first")))
        producer.flush()
        producer.append(note(hunt, "second"))  # The session's variables move on to this one.
        assert future() is None
    finally:
        gc.enable()


def test_threads_share_a_producer_across_partitions(client, new_hunt, payloads):
    hunts, producer = [new_hunt(0), new_hunt(1)], client.producer()
    with ThreadPoolExecutor(16) as pool:
        outcomes = pool.map(lambda n: producer.append(note(hunts[n % 2], n)), range(200))
    returned = {(it.partition, it.offset): str(n) for n, (it,) in enumerate(outcomes)}
    logged = client.read(hunts, kinds="custom")
    assert {
        (it.partition, it.offset): it.event.custom.payload.decode() for it in logged
    } == returned
    assert refusal(producer.append, note(hunts[0], 0), note(hunts[1], 0)) == "SPANS_PARTITIONS"


def test_one_bad_append_does_not_fail_its_batch(client, hunt, payloads, intercept):
    producer, all_submitted = client.producer(), asyncio.Event()

    async def hold_first(attempt, send):
        await all_submitted.wait()
        return await send()

    sent = intercept(hold_first)
    futures = [producer.submit(events.custom(hunt, "x" * (n != 37), str(n))) for n in range(100)]
    huntlog._loop.get().call_soon_threadsafe(all_submitted.set)
    assert refusal(producer.flush) == refusal(futures[37].result) == "INVALID"
    assert payloads(hunt) == [str(n) for n in range(100) if n != 37]
    assert len(sent) < 30


def test_revision_mismatch_uses_up_its_sequence(client, hunt, payloads):
    producer, expect = client.producer(), [ExpectedRevision(hunt=hunt, exactly=3)]
    producer.append(note(hunt, "first"), expect=expect)
    assert refusal(producer.append, note(hunt, "late"), expect=expect) == "REVISION_MISMATCH"
    producer.append(note(hunt, "next"))
    assert payloads(hunt) == ["first", "next"]


def test_lost_response_is_resent_unchanged(client, hunt, payloads, intercept):
    async def lose_then_refuse(attempt, send):
        if attempt == 2:
            raise NotApplied("an election", "NO_LEADER", transient=True)
        response = await send()
        if attempt == 1:
            raise huntlog.Error("the connection broke", transient=True)
        return response

    producer, sent = client.producer(), intercept(lose_then_refuse)
    first, second = producer.submit(note(hunt, 1)), producer.submit(note(hunt, 2))
    assert [first.result()[0].revision, second.result()[0].revision] == [4, 5]
    assert sent[0] == sent[1] == sent[2]
    assert payloads(hunt) == ["1", "2"]


@pytest.mark.parametrize("reason", ["FORBIDDEN", "SESSION_UNKNOWN"])
def test_refusal_after_lost_response_stays_unknown(client, hunt, payloads, intercept, reason):
    async def lose_then_refuse(attempt, send):
        if attempt == 2:
            raise NotApplied("for good", reason)
        response = await send()
        if attempt == 1:
            raise huntlog.Error("the connection broke", transient=True)
        return response

    producer = client.producer()
    intercept(lose_then_refuse)
    with pytest.raises(OutcomeUnknown) as raised:
        producer.append(note(hunt, 1))
    assert raised.value.pending is None
    producer.append(note(hunt, 2))
    assert payloads(hunt) == ["1", "2"]


def test_timeout_keeps_the_batch_and_bounds_the_buffer(nodes, client, hunt, payloads, monkeypatch):
    producer = client.producer()
    producer.append(note(hunt, "before"))
    nodes.signal(signal.SIGSTOP, *nodes.processes)
    with pytest.raises(OutcomeUnknown) as raised:
        producer.append(note(hunt, "in flight"), timeout=0.5)
    assert pickle.loads(pickle.dumps(raised.value)).reason == "DEADLINE"
    assert refusal(producer.append, note(hunt, "queued"), timeout=0.05) == "DEADLINE"
    with monkeypatch.context() as patch, pytest.raises(NotApplied, match="buffer stayed full"):
        patch.setattr(_limits, "BUFFER_BYTES", 0)
        producer.submit(note(hunt, "no room"), timeout=0.05)
    nodes.heal()
    # The nodes may refuse the batch as they wake up, and then it has no time left.
    error = raised.value.pending.exception(30)
    assert error is None or isinstance(error, NotApplied)
    producer.append(note(hunt, "after"))
    assert payloads(hunt) == (["before", "after"] if error else ["before", "in flight", "after"])


def test_cancelled_append_is_applied_once(nodes, hunt, payloads, intercept):
    async def main():
        loop = asyncio.get_running_loop()

        async def cancel_and_lose(attempt, send):
            response = await send()
            if attempt == 1:
                loop.call_soon_threadsafe(task.cancel)
                await asyncio.wrap_future(
                    asyncio.run_coroutine_threadsafe(asyncio.wait([task]), loop)
                )
                raise huntlog.Error("the connection broke", transient=True)
            return response

        intercept(cancel_and_lose)
        async with huntlog.AsyncClient(nodes.endpoints) as client, client.producer() as producer:
            task = asyncio.create_task(producer.append(note(hunt, "cancelled")))
            with pytest.raises(asyncio.CancelledError):
                await task
            assert (await (await producer.submit(note(hunt, "next"))))[0].accepted

    asyncio.run(main())
    assert payloads(hunt) == ["cancelled", "next"]


def test_fenced_producer_stops_in_all_partitions(client, new_hunt, payloads):
    here, there = new_hunt(0), new_hunt(1)
    old, new = client.producer(here), client.producer(here)
    old.append(note(here, "old"))
    for hunt in (here, there):
        new.append(note(hunt, "new"))
    for hunt in (here, there):
        assert refusal(old.append, note(hunt, "fenced")) == "FENCED"
    new.append(note(there, "still new"))
    assert payloads(here) + payloads(there) == ["old", "new", "new", "still new"]


@pytest.mark.parametrize("nonce", [None, b"opened again"])
def test_producer_stops_if_the_cluster_has_lost_batches(client, new_hunt, payloads, nonce):
    here, there, producer = new_hunt(0), new_hunt(1), client.producer()
    producer.append(note(here, "kept"))
    session = producer._async._sessions[0]
    session._last_sequence, session._nonce = 2, nonce  # As if a second batch had been acknowledged.
    for hunt in (here, here, there):
        assert refusal(producer.append, note(hunt, "refused")) == "SEQUENCE_GAP"
    assert payloads(here) + payloads(there) == ["kept"]


def test_both_spellings_of_an_id_are_routed_to_its_hunt(client, payloads):
    producer = client.producer()
    for n in range(8):
        composed, decomposed = f"caf\u00e9-{n}", f"cafe\u0301-{n}"
        producer.append(events.hunt_created(composed, {"clues": [{"id": "a", "answers": ["b"]}]}))
        producer.append(note(composed, 1), note(decomposed, 2))
        assert payloads(decomposed) == ["1", "2"]


def test_bad_input(client, hunt):
    producer = client.producer()
    assert refusal(producer.append) == "INVALID"
    assert refusal(producer.append, *[note(hunt, 0)] * 4097) == "INVALID"
    assert refusal(producer.append, note("", 0)) == "INVALID"
    with pytest.raises(TypeError, match="Event"):
        producer.append([note(hunt, 0)])
    with pytest.raises(ValueError, match="no kind"):
        events.event(hunt, "clue_guessed")
    with pytest.raises(TypeError, match="None"):
        events.clue_attempted(hunt, "ada", "bollard", None)
    producer.close()
    assert refusal(producer.append, note(hunt, 0)) == "CLOSED"


def test_every_failed_submit_is_logged(client, hunt, caplog):
    producer = client.producer()
    for _ in range(5):
        producer.submit(events.custom(hunt, "")).exception()
    assert refusal(producer.flush) == "INVALID"
    assert caplog.text.count(f"events for {hunt!r} has failed") == 5


def test_loss_after_an_unknown_outcome_is_logged(client, hunt, intercept, caplog):
    producer = client.producer()
    producer.append(note(hunt, 1))
    intercept(lambda *_: asyncio.Future())
    with pytest.raises(OutcomeUnknown):
        producer.append(note(hunt, 2), timeout=0.1)
    producer.close()
    assert "closed before a node responded" in caplog.text


def test_callback_can_block_and_call_and_is_done_after_flush(client, hunt, payloads, intercept):
    producer, may_send, may_return = client.producer(), threading.Event(), threading.Event()

    async def hold(_, send):
        await asyncio.to_thread(may_send.wait)
        return await send()

    def callback(_):
        may_return.wait(30)
        producer.append(note(hunt, "callback"))

    intercept(hold)
    producer.submit(note(hunt, "first")).add_done_callback(callback)
    may_send.set()
    producer.append(note(hunt, "second"))
    may_return.set()
    producer.flush()
    assert payloads(hunt) == ["first", "second", "callback"]


OTHER_LIBRARY = """
import os, signal, sys, huntlog
assert "GRPC_ENABLE_FORK_SUPPORT" not in os.environ
client = huntlog.Client()
import grpc

def check():
    own_socket = [("grpc.use_local_subchannel_pool", 1)]
    channel = grpc.insecure_channel(os.environ["HUNTLOG_ENDPOINTS"].split(",")[0], own_socket)
    channel.unary_unary("/grpc.health.v1.Health/Check")(b"", timeout=10)
    return channel

kept = check()
if os.fork() == 0:
    signal.alarm(20)
    check()
    print(client.hunt(sys.argv[1]).id)
    os._exit(0)
os.wait()
"""


def test_import_leaves_other_users_of_grpc_able_to_fork(python, hunt):
    assert python(OTHER_LIBRARY, hunt).communicate(timeout=30)[0].split() == [hunt]


FORKS = """
import os, sys, huntlog
client = huntlog.Client()
producer, named = client.producer(), client.producer("named")

def in_child(producer):
    if os.fork() == 0:
        try:
            producer.submit(huntlog.events.custom(sys.argv[1], "note", "child"))
        except huntlog.NotApplied as error:
            print(error.reason)
        sys.exit()
    print(os.wait()[1])

in_child(producer), in_child(producer), in_child(named)
producer.append(huntlog.events.custom(sys.argv[1], "note", "parent"))
for _ in range(15):  # gRPC's own fork handlers would crash some of these.
    in_child(producer)
producer.submit(huntlog.events.custom(sys.argv[1], "note", "at exit"))
"""


def test_forks_and_exit(python, hunt, client, payloads):
    process = python(FORKS, hunt, stderr=subprocess.PIPE)
    output, errors = process.communicate(timeout=30)
    assert "fork() handlers" not in errors
    assert output.split() == ["0", "0"] + 16 * ["FORKED", "0"]
    assert process.returncode == 0
    assert payloads(hunt) == ["child", "child", "parent", "at exit"]
    assert len({it.session for it in client.read(hunt, kinds="custom")}) == 3


def test_calls_keep_their_order_while_a_hunt_is_located(nodes, hunt, payloads):
    texts = [str(number) for number in range(40)]

    async def main():
        async with huntlog.AsyncClient(nodes.endpoints) as client, client.producer() as producer:
            await asyncio.gather(*(producer.append(note(hunt, text)) for text in texts))

    asyncio.run(main())
    assert payloads(hunt) == texts


FORKSERVER = """
import multiprocessing, sys
event = f"huntlog.events.custom({sys.argv[1]!r}, 'note', 'x')"
code = f"import huntlog; huntlog.Client().producer().submit({event})"
child = multiprocessing.get_context("forkserver").Process(target=exec, args=[code])
child.start()
child.join()
"""


def test_a_child_of_multiprocessing_flushes_at_exit(python, hunt, payloads):
    assert python(FORKSERVER, hunt).wait(30) == 0
    assert payloads(hunt) == ["x"]


FENCED_SUBMIT = """
import gc, sys, huntlog
client, event = huntlog.Client(), huntlog.events.custom(sys.argv[1], "note", "x")
producer = client.producer(sys.argv[1])
producer.append(event)
client.producer(sys.argv[1]).append(event)
future = producer.submit(event)
"""


@pytest.mark.parametrize("rest", ["", "future.exception(); del producer, future; gc.collect()"])
def test_failed_flush_at_exit_fails_the_process_after_its_cleanup(python, hunt, tmp_path, rest):
    prologue = """
import atexit, sys
atexit.register(print, "cleaned up", file=sys.stderr, flush=True)
unclosed = open(sys.argv[2], "w")
unclosed.write("buffered")
"""
    file = tmp_path / "file"
    process = python(prologue + FENCED_SUBMIT + rest, hunt, file, stderr=subprocess.PIPE)
    _, errors = process.communicate(timeout=60)
    assert process.returncode == 120
    assert "NotApplied" in errors and errors.endswith("cleaned up\n")
    assert file.read_text() == "buffered"


def test_failure_that_flush_has_raised_does_not_fail_the_process(python, hunt):
    handled = "try: producer.flush()\nexcept huntlog.NotApplied as error: print(error.reason)"
    process = python(FENCED_SUBMIT + handled, hunt)
    assert process.communicate(timeout=60)[0] == "FENCED\n" and process.returncode == 0


@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
def test_failed_flush_at_exit_fails_a_child_of_multiprocessing(python, hunt, method):
    parent = f"""
import multiprocessing
child = multiprocessing.get_context({method!r}).Process(target=exec, args=[{FENCED_SUBMIT!r}, {{}}])
child.start()
child.join()
print(child.exitcode)
"""
    assert python(parent, hunt).communicate(timeout=60)[0] == "120\n"
