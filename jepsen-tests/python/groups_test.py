"""A worker of a group, through stubs generated from the .proto files alone."""

import itertools
import queue

import grpc

from cluster import Node
from failure import expect, patiently, refusal
from faults import until_appended
from play import HUNT, definition
from producer import Producer, custom
from stubs import event_pb, group_pb, service_pb

Code = grpc.StatusCode
ALIVE = itertools.count(1)


class Stream:
    """One stream of the worker. Its first message repeats what the last one left open."""

    def __init__(self, node: Node, epoch=0, in_hand=(), group="badges"):
        attach = group_pb.Attach(
            group=group, worker="python", nonce=b"12345678",
            epoch=epoch, credit=4, in_hand=in_hand,
        )
        self.requests = queue.Queue()
        self.requests.put(group_pb.WorkRequest(attach=attach, alive=next(ALIVE)))
        self.responses = node.groups.Work(iter(self.requests.get, None), timeout=30)
        self.deliveries, self.confirmed = [], 0
        self.epoch = self.receive().attached.epoch

    def receive(self):
        response = next(self.responses)
        assert not response.refused, response
        self.deliveries += response.deliveries
        self.confirmed = max(self.confirmed, response.confirmed)
        return response

    def take(self):
        while not self.deliveries:
            self.receive()
        return self.deliveries.pop(0)

    def settle(self, receipt, outcome) -> None:
        """Sends a settlement, and waits until it is in the log."""
        before = self.confirmed
        settlement = group_pb.Settlement(receipt=receipt, outcome=outcome, reason="why")
        self.requests.put(group_pb.WorkRequest(settlements=[settlement], alive=next(ALIVE)))
        while self.confirmed == before:
            self.receive()


def test_worker_keeps_its_delivery_and_settles_once(prepare) -> None:
    cluster = prepare()
    cluster.heal()
    leader = cluster.leader()
    node = cluster.others(leader)[0]

    create = group_pb.CreateGroupRequest(group="badges")
    create.policy.filter.players.append("ada")
    assert patiently(lambda: node.groups.CreateGroup(create)).partitions[0].changed == 1
    create.policy.key_batch = 2
    for call, code, reason, group in [
        (lambda: node.groups.CreateGroup(create), Code.ALREADY_EXISTS, "GROUP_EXISTS", "badges"),
        (lambda: Stream(node, group="nobody"), Code.NOT_FOUND, "GROUP_UNKNOWN", "nobody"),
    ]:
        expect(refusal(call), code, reason, "NOT_APPLIED", retry=False, metadata={"group": group})

    game = Producer(node, "game")
    created = event_pb.Event(hunt=HUNT, hunt_created=event_pb.HuntCreated(definition=definition()))
    until_appended(node, game, game.request([created] + [custom(HUNT, player="ada")] * 3))

    # The worker keeps its delivery when the leader dies.
    stream = patiently(lambda: Stream(node))
    first = stream.take()
    assert [event.offset for event in first.events] == [1], first
    handler = Producer(node, "group/badges/python")
    cluster.kill(leader)
    stream = patiently(lambda: Stream(node, stream.epoch, [first.receipt]))

    # Its effect is appended with the acknowledgement, once.
    def acknowledgement():
        request = handler.request([custom(HUNT, b"badge")])
        request.batch.acks.append(first.receipt)
        return request

    until_appended(node, handler, acknowledgement())
    expect(
        refusal(lambda: handler.send(node, acknowledgement())),
        Code.FAILED_PRECONDITION, "ACK_STALE", "NOT_APPLIED", retry=False,
        metadata={"ack": "0", "why": "done"},
    )
    stream.settle(first.receipt, group_pb.SETTLEMENT_OUTCOME_DONE)

    for offset, outcome in [(2, "PARK"), (3, "DONE")]:
        receipt = stream.take().receipt
        assert (receipt.first_offset, receipt.attempt) == (offset, 1), receipt
        stream.settle(receipt, f"SETTLEMENT_OUTCOME_{outcome}")
    state = node.groups.GetGroup(group_pb.GetGroupRequest(group="badges")).partitions[0]
    assert (state.lag.events, state.parked_events) == (0, 1), state
    parked = node.groups.ListParked(group_pb.ListParkedRequest(group="badges")).events
    assert [(event.offset, event.reason) for event in parked] == [(2, "why")], parked
    pages = node.events.Read(service_pb.ReadRequest(from_offset=4))
    assert sum(len(page.events) for page in pages) == 1
