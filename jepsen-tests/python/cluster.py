"""The cluster under test, with the stubs of each node."""

import signal

import grpc

from stubs import admin_grpc, admin_pb, group_grpc, hunt_grpc, service_grpc

_OPTIONS = [
    ("grpc.max_send_message_length", -1),
    # Short back-offs find a restarted node at once.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 200),
]


class Node:
    """One node, and the stubs to talk to it."""

    def __init__(self, id: int, address: str, credentials=None):
        self.id = id
        self.address = address
        if credentials:
            self.channel = grpc.secure_channel(address, credentials, options=_OPTIONS)
        else:
            self.channel = grpc.insecure_channel(address, options=_OPTIONS)
        self.events = service_grpc.EventServiceStub(self.channel)
        self.hunts = hunt_grpc.HuntServiceStub(self.channel)
        self.groups = group_grpc.GroupServiceStub(self.channel)
        self.admin = admin_grpc.AdminServiceStub(self.channel)

    def leader_id(self) -> int:
        """Who leads, as far as this node knows; 0 for nobody."""
        request = admin_pb.GetStatusRequest()
        status = self.admin.GetStatus(request, timeout=5, wait_for_ready=True)
        return status.partitions[0].leader_id if status.partitions else 0


class Cluster:
    """All nodes. `processes` is the `Nodes` of client/python/tests/nodes.py."""

    def __init__(self, processes):
        self.processes = processes
        self.nodes = {id: Node(id, address) for id, address in processes.addresses.items()}

    def start(self, node: Node) -> None:
        self.processes.start(node.id)

    def kill(self, node: Node) -> None:
        self.processes.kill(node.id)

    def pause(self, node: Node) -> None:
        self.processes.signal(signal.SIGSTOP, node.id)

    def resume(self, node: Node) -> None:
        self.processes.signal(signal.SIGCONT, node.id)

    def heal(self) -> None:
        """Resumes or starts every node, and waits until all are ready."""
        self.processes.heal()

    def leader(self) -> Node:
        """The leader that all nodes agree on."""
        return self.nodes[self.processes.leaders()[0]]

    def others(self, node: Node) -> list[Node]:
        return [other for other in self.nodes.values() if other is not node]
