"""Mutual TLS and tokens, with nothing but gRPC's own credentials."""

from pathlib import Path

import grpc

from cluster import Node
from failure import expect, patiently, refusal
from faults import until_appended
from play import HUNT, definition
from producer import Producer, custom
from reading import health, reflects_itself
from stubs import admin_pb, event_pb, service_pb

Code = grpc.StatusCode
GAME = """
[[identity]]
name = "game"
roles = ["producer", "reader"]
hunts = ["harbour"]
sessions = ["game/*"]
"""


def test_certificate_or_token_gives_the_rights_of_its_identity(prepare) -> None:
    cluster = prepare("--security-access-file=certs/access.toml")
    secure(cluster.processes)
    cluster.heal()
    # A follower has to forward the writes, over its own TLS connection.
    plain = cluster.others(cluster.leader())[0]
    root = connect(plain, name="admin")
    organiser = patiently(lambda: Producer(root, "organiser"))
    created = event_pb.HuntCreated(definition=definition())
    creation = organiser.request([event_pb.Event(hunt=HUNT, hunt_created=created)])
    until_appended(root, organiser, creation)

    token = secret("game.token").decode().strip()
    for session, node in [
        ("game/certificate", connect(plain, name="game")),
        ("game/token", connect(plain, token=token)),
    ]:
        producer = patiently(lambda: Producer(node, session))
        serves_an_identity(node, producer)
        names_the_missing_right(node, producer)
    refuses_a_stranger(connect(plain), "wants an identity")
    refuses_a_stranger(connect(plain, name="stranger"), "`stranger` is unknown")
    refuses_a_stranger(connect(plain, token=token[:-1]), "no identity has this token")
    error = plain.admin.GetStatus.future(admin_pb.GetStatusRequest(), 10).exception()
    assert error and error.code() == Code.UNAVAILABLE, error


def secure(processes) -> None:
    """Makes the nodes require TLS. They know `admin` and `game`, but not `stranger`."""
    processes.ctl("cert", "init", *(f"--node={id}=127.0.0.1" for id in processes.addresses))
    for name in ("game", "stranger"):
        processes.ctl("cert", "issue", f"client/{name}")
    with open("certs/access.toml", "a") as access:
        access.write(GAME)
    processes.ctl("token", "new", "game", "--access=certs/access.toml", "--out=certs/game.token")
    for id in processes.addresses:
        with open(f"node{id}.toml", "a") as config:
            config.write(
                f'[tls]\nca = "certs/ca.pem"\n'
                f'cert = "certs/node{id}.pem"\nkey = "certs/node{id}.key"\n'
            )
    processes.ctl_flags = [
        "--tls-ca=certs/ca.pem", "--tls-cert=certs/admin.pem", "--tls-key=certs/admin.key",
    ]


def secret(file: str) -> bytes:
    return Path("certs", file).read_bytes()


def connect(node: Node, *, name: str = "", token: str = "") -> Node:
    """A TLS connection to `node`, with the certificate `name`, a token, or neither."""
    own = [secret(f"{name}.key"), secret(f"{name}.pem")] if name else []
    credentials = grpc.ssl_channel_credentials(secret("ca.pem"), *own)
    if token:
        bearer = grpc.access_token_call_credentials(token)
        credentials = grpc.composite_channel_credentials(credentials, bearer)
    secured = Node(node.id, node.address, credentials)
    grpc.channel_ready_future(secured.channel).result(timeout=30)
    return secured


def serves_an_identity(node: Node, producer: Producer) -> None:
    """Writes, reads, health and reflection work as they do without TLS."""
    event = custom(HUNT, producer.session.encode())
    until_appended(node, producer, producer.request([event]))
    [offset] = producer.acknowledged[producer.sequence]
    request = service_pb.ReadRequest(from_offset=offset, max_events=1)
    page = patiently(lambda: next(node.events.Read(request, timeout=10)))
    assert page.events[0].event.custom == event.custom, page
    assert health(node) == "SERVING"
    reflects_itself(node)


def names_the_missing_right(node: Node, producer: Producer) -> None:
    """Outside its roles and scopes: PERMISSION_DENIED, with the right that is missing."""

    def forbidden(call, **metadata: str) -> None:
        expect(
            refusal(call), Code.PERMISSION_DENIED, "FORBIDDEN", "NOT_APPLIED",
            retry=False, metadata={"identity": "game", **metadata},
        )

    forbidden(
        lambda: producer.append(node, [custom(HUNT), custom("cove")]),
        permission="hunts", scope="cove", field="batch.events[1].hunt",
    )
    forbidden(lambda: Producer(node, "other"), permission="sessions", scope="other")
    forbidden(
        lambda: node.admin.TakeSnapshot(admin_pb.TakeSnapshotRequest(), timeout=10),
        permission="operator",
    )


def refuses_a_stranger(node: Node, why: str) -> None:
    """Without an identity: UNAUTHENTICATED, from health and reflection too."""
    for call, disposition in [
        (lambda: Producer(node, "game/stranger"), "NOT_APPLIED"),
        (lambda: health(node), None),
        (lambda: reflects_itself(node), None),
    ]:
        refused = refusal(call)
        expect(refused, Code.UNAUTHENTICATED, "UNAUTHENTICATED", disposition, retry=False)
        assert why in refused.message, refused
