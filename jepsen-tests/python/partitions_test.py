"""Plays a hunt in each of twelve partitions through generated stubs alone. The
program knows one node and no hash function: LocateHunt says where a hunt belongs."""

import grpc

import play
from failure import expect, patiently, refusal
from producer import Producer, custom, reasons
from reading import read
from stubs import event_pb, hunt_pb

PARTITIONS = 12
Event = event_pb.Event


def locate_hunts(node) -> dict[int, str]:
    """An id for each partition, of a hunt that does not exist yet."""
    hunts = {}
    for number in range(1_000):
        request = hunt_pb.LocateHuntRequest(hunt=f"harbour-{number}")
        located = node.hunts.LocateHunt(request, timeout=10, wait_for_ready=True)
        assert located.partition_count == PARTITIONS, located
        hunts.setdefault(located.partition, request.hunt)
        if len(hunts) == PARTITIONS:
            return hunts
    raise AssertionError(f"some partitions get no hunts: {hunts}")


def game(hunt: str) -> list:
    solved = event_pb.ClueAttempted(clue="crane", answer="forty tons")
    return [
        Event(hunt=hunt, hunt_created=event_pb.HuntCreated(definition=play.definition())),
        Event(hunt=hunt, hunt_opened=event_pb.HuntOpened()),
        Event(hunt=hunt, player="ada", player_registered=event_pb.PlayerRegistered()),
        Event(hunt=hunt, hunt_started=event_pb.HuntStarted()),
        Event(hunt=hunt, player="ada", clue_attempted=solved),
    ]


def append(node, producer: Producer, events) -> None:
    """Appends the next batch, and repeats it while leaders move."""
    request = producer.request(events)
    answer = patiently(lambda: producer.send(node, request))
    assert not any(reasons(answer)), answer


def list_hunts(node) -> list[tuple[str, int]]:
    request = hunt_pb.ListHuntsRequest(every_partition=True, page_size=5)
    listed = []
    while True:
        page = patiently(lambda: node.hunts.ListHunts(request, timeout=10))
        listed += [(hunt.id, hunt.partition) for hunt in page.hunts]
        if not page.next_page_token:
            return listed
        request.page_token = page.next_page_token


def test_one_node_serves_hunts_of_every_partition(prepare) -> None:
    cluster = prepare(partitions=PARTITIONS)
    cluster.heal()
    node = cluster.nodes[1]
    hunts = locate_hunts(node)
    producers = {
        partition: patiently(lambda: Producer(node, "python", partition)) for partition in hunts
    }

    # A client that names no partition is told the right one. Its sequence is used up, so
    # the next batch leaves no gap.
    astray = refusal(lambda: append(node, producers[0], game(hunts[7])))
    expect(
        astray, grpc.StatusCode.FAILED_PRECONDITION, "NOT_HERE", "NOT_APPLIED", retry=False,
        metadata={"hunt": hunts[7], "partition": "7", "partitions": str(PARTITIONS)},
    )
    for partition, hunt in hunts.items():
        append(node, producers[partition], game(hunt))
    cluster.kill(cluster.nodes[2])
    for partition, hunt in hunts.items():
        append(node, producers[partition], [custom(hunt)])
        events = patiently(lambda: read(node, partition=partition))
        assert [event.event.hunt for event in events] == [hunt] * 6, events
        # Queries need no partition.
        request = hunt_pb.GetHuntRequest(hunt=hunt)
        assert patiently(lambda: node.hunts.GetHunt(request, timeout=10)).hunt.revision == 6
    assert list_hunts(node) == sorted((hunt, partition) for partition, hunt in hunts.items())
