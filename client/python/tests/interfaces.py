"""The five ways to call a node, behind the same three methods: `read`, `follow` and `append`.

Each only translates a `Query` or a `Write`, and repeats a call as the manual tells its users to.
"""

import json
import re
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request
from dataclasses import dataclass, field
from datetime import datetime
from itertools import cycle, islice
from typing import NamedTuple

import grpc
from google.rpc import error_details_pb2, status_pb2
from nodes import BINARIES

import huntlog
from huntlog import events
from huntlog.v1 import event_service_pb2 as pb
from huntlog.v1.event_pb2 import RejectReason
from huntlog.v1.event_service_pb2_grpc import EventServiceStub
from huntlog.v1.hunt_service_pb2 import LocateHuntRequest
from huntlog.v1.hunt_service_pb2_grpc import HuntServiceStub

TIMEOUT = 30


@dataclass(frozen=True)
class Query:
    start: str | None = None
    hunts: tuple[str, ...] = ()
    players: tuple[str, ...] = ()
    kinds: tuple[str, ...] = ()
    custom_types: tuple[str, ...] = ()
    from_time: datetime | None = None
    until_time: datetime | None = None
    last: int | None = None
    limit: int | None = None
    public: bool = False


@dataclass(frozen=True)
class Write:
    """A batch. Each event is `(hunt, player, kind, fields)`."""

    key: str
    events: list
    expect: dict = field(default_factory=dict)
    atomic: bool | None = None


class Seen(NamedTuple):
    partition: int
    offset: int
    hunt: str
    player: str
    erased: bool


class Read(NamedTuple):
    events: list[Seen]
    cursor: str | None


class Refused(Exception):
    def __init__(self, reason, metadata=None):
        super().__init__(reason, metadata)
        self.reason, self.metadata = reason, metadata or {}


def seen(committed):
    event = committed.event
    return Seen(committed.partition, committed.offset, event.hunt, event.player, committed.erased)


def _seen_in_json(it):
    event = it["event"]
    player, erased = event.get("player", ""), it.get("erased", False)
    return Seen(it["partition"], it["offset"], event["hunt"], player, erased)


def _request(kind, query):
    kinds = [f"EVENT_TYPE_{it.upper()}" for it in query.kinds]
    selected = pb.Filter(
        hunts=query.hunts, players=query.players, types=kinds, custom_types=query.custom_types
    )
    request = kind(filter=selected, public_view=query.public, start=query.start)
    for name in "from_time", "until_time":
        if getattr(query, name):
            getattr(request, name).FromDatetime(getattr(query, name))
    if kind is pb.ReadAllRequest:
        request.last, request.max_events = query.last or 0, query.limit or 0
    return request


def _batch(write):
    return pb.Batch(
        idempotency_key=write.key,
        events=[events.event(hunt, kind, player, **it) for hunt, player, kind, it in write.events],
        expected_revisions=[
            pb.ExpectedRevision(hunt=hunt, exactly=it) for hunt, it in write.expect.items()
        ],
        atomic=write.atomic,
    )


def _events_as_json(write):
    return [{"hunt": hunt, "player": player, kind: it} for hunt, player, kind, it in write.events]


def _verdicts(response):
    """Returns "duplicate", or for each event "accepted" or the reason for its rejection."""
    if response.duplicate:
        return "duplicate"
    names = [RejectReason.Name(it.rejected.reason) for it in response.outcomes]
    names = [it.removeprefix("REJECT_REASON_").lower() for it in names]
    return ["accepted" if it == "unspecified" else it for it in names]


def _verdicts_in_json(document):
    if document["duplicate"]:
        return "duplicate"
    outcomes = document["outcomes"]
    return ["accepted" if "accepted" in it else it["rejected"]["reason"] for it in outcomes]


def _run(command, stdin=b""):
    """Runs a program. Its error names the reason in capitals."""
    done = subprocess.run(command, input=stdin, capture_output=True, timeout=2 * TIMEOUT)
    message = done.stderr.decode()
    if done.returncode and (reason := re.search(r"\b([A-Z]+_[A-Z_]+|INVALID)\b", message)):
        raise Refused(reason[0], {"message": message})
    return done, message


class Unavailable(Exception):
    """The call can be repeated on the next node."""


class Interface:
    has_public_view = True

    def __init__(self, nodes):
        self.nodes = nodes

    def __repr__(self):
        return type(self).__name__

    def on_any_node(self, call):
        deadline = time.monotonic() + TIMEOUT
        for address in cycle(self.nodes.addresses.values()):
            try:
                return call(address)
            except Unavailable:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.05)


class StockGrpc(Interface):
    def call(self, call):
        def attempt(address):
            try:
                with grpc.insecure_channel(address) as channel:
                    return call(channel)
            except grpc.RpcError as error:
                if error.code() == grpc.StatusCode.UNAVAILABLE:
                    raise Unavailable from error
                details = dict(error.trailing_metadata()).get("grpc-status-details-bin", b"")
                info = error_details_pb2.ErrorInfo(reason=error.code().name)
                for detail in status_pb2.Status.FromString(details).details:
                    detail.Unpack(info)
                raise Refused(info.reason, dict(info.metadata)) from error

        return self.on_any_node(attempt)

    def read(self, query):
        request = _request(pb.ReadAllRequest, query)
        pages = self.call(lambda it: list(EventServiceStub(it).ReadAll(request, timeout=TIMEOUT)))
        return Read([seen(it) for page in pages for it in page.events], pages[-1].cursor)

    def follow(self, query, count):
        def with_cursors(pages):
            for page in pages:
                pattern = page.event_cursor
                for it in page.events[:-1]:
                    yield seen(it), f"{pattern.head}{it.offset + 1}{pattern.tail}"
                for it in page.events[-1:]:
                    yield seen(it), page.cursor

        def call(channel):
            request = _request(pb.SubscribeAllRequest, query)
            pages = EventServiceStub(channel).SubscribeAll(request, timeout=TIMEOUT)
            got = list(islice(with_cursors(pages), count))
            return Read([event for event, _ in got], got[-1][1])

        return self.call(call)

    def append(self, write):
        def call(channel):
            locate = LocateHuntRequest(hunt=write.events[0][0])
            partition = HuntServiceStub(channel).LocateHunt(locate, timeout=TIMEOUT).partition
            request = pb.AppendRequest(partition=partition, batch=_batch(write))
            return EventServiceStub(channel).Append(request, timeout=TIMEOUT)

        response = self.call(call)
        if response.HasField("rejection"):
            raise Refused(response.rejection.reason)
        return _verdicts(response)


class Http(Interface):
    def open(self, path, body=None, headers=None):
        def attempt(address):
            request = urllib.request.Request(f"http://{address}{path}", body, headers or {})
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            try:
                return opener.open(request, timeout=TIMEOUT)
            except urllib.error.HTTPError as error:
                with error:
                    problem = json.load(error)
                if error.code == 503:
                    raise Unavailable(problem) from error
                raise Refused(problem["reason"], problem.get("metadata")) from error
            except OSError as error:
                raise Unavailable from error

        return self.on_any_node(attempt)

    def parameters(self, query, start, **more):
        values = {
            "from": start,
            "hunt": query.hunts,
            "player": query.players,
            "type": query.kinds,
            "custom_type": query.custom_types,
            "from_time": query.from_time and query.from_time.isoformat(),
            "until_time": query.until_time and query.until_time.isoformat(),
            "public_view": query.public and "true",
        } | more
        return urllib.parse.urlencode({k: it for k, it in values.items() if it}, doseq=True)

    def read(self, query):
        got, cursor = [], query.start
        while True:
            left = query.limit and query.limit - len(got)
            parameters = self.parameters(query, cursor, last=query.last, page_size=left)
            with self.open(f"/v1/events?{parameters}") as response:
                page = json.load(response)
            got += map(_seen_in_json, page["events"])
            cursor = page["next"]
            if page["at_end"] or len(got) == query.limit:
                return Read(got, cursor)

    def follow(self, query, count):
        got = []
        with self.open(f"/v1/events/stream?{self.parameters(query, query.start)}") as response:
            while len(got) < count:
                lines = iter(lambda: response.readline().decode().rstrip("\n"), "")
                message = dict(line.split(": ", 1) for line in lines)
                if message.get("event") == "problem":
                    problem = json.loads(message["data"])
                    raise Refused(problem["reason"], problem.get("metadata"))
                cursor = message["id"]
                if "data" in message and "event" not in message:
                    got.append(_seen_in_json(json.loads(message["data"])))
        return Read(got, cursor)

    def append(self, write):
        expected = [{"hunt": hunt, "exactly": it} for hunt, it in write.expect.items()]
        body = {"events": _events_as_json(write), "expected_revisions": expected}
        if write.atomic is not None:
            body["atomic"] = write.atomic
        headers = {"Content-Type": "application/json", "Idempotency-Key": write.key}
        with self.open("/v1/events", json.dumps(body).encode(), headers) as response:
            return _verdicts_in_json(json.load(response))


class Rust(Interface):
    def call(self, request, *arguments):
        command = [BINARIES / "examples/rust_client", self.nodes.endpoints, *arguments]
        done, message = _run(command, request.SerializeToString())
        assert done.returncode == 0, message
        return done.stdout

    def read(self, query):
        page = pb.ReadAllResponse.FromString(self.call(_request(pb.ReadAllRequest, query), "read"))
        return Read([seen(it) for it in page.events], page.cursor)

    def follow(self, query, count):
        response = self.call(_request(pb.SubscribeAllRequest, query), "follow", str(count))
        page = pb.ReadAllResponse.FromString(response)
        return Read([seen(it) for it in page.events], page.cursor)

    def append(self, write):
        return _verdicts(pb.AppendResponse.FromString(self.call(_batch(write), "append")))


class Python(Interface):
    has_public_view = False

    def call(self, call):
        try:
            with huntlog.Client(self.nodes.endpoints, timeout=TIMEOUT) as client:
                return call(client)
        except huntlog.Error as error:
            raise Refused(error.reason, error.metadata) from error

    def selection(self, query):
        names = "hunts", "players", "kinds", "custom_types", "start", "from_time"
        return {name: getattr(query, name) or None for name in names}

    def read(self, query):
        def call(client):
            ends = {"until_time": query.until_time, "last": query.last, "max_events": query.limit}
            reader = client.read(**self.selection(query), **ends)
            return Read([seen(it) for it in reader], reader.cursor)

        return self.call(call)

    def follow(self, query, count):
        def call(client):
            with client.subscribe(**self.selection(query)) as reader:
                return Read([seen(it) for it in islice(reader, count)], reader.cursor)

        return self.call(call)

    def append(self, write):
        batch = _batch(write)
        conditions = {"expect": batch.expected_revisions, "atomic": write.atomic}
        outcomes = self.call(lambda it: it.append(*batch.events, key=write.key, **conditions))
        if outcomes[0].duplicate:
            return "duplicate"
        return [it.rejection or "accepted" for it in outcomes]


class Huntctl(Interface):
    has_public_view = False

    def call(self, *arguments, stdin=b""):
        command = [BINARIES / "huntctl", "--endpoints", self.nodes.endpoints, "-o", "json"]
        return _run([*command, f"--timeout={TIMEOUT}s", "event", *arguments], stdin)

    def events(self, command, query, *more):
        flags = {
            "from": [query.start],
            "hunt": query.hunts,
            "player": query.players,
            "type": query.kinds,
            "custom-type": query.custom_types,
            "from-time": [query.from_time and query.from_time.isoformat()],
            "until-time": [query.until_time and query.until_time.isoformat()],
        }
        flags = [f"--{name}={it}" for name, values in flags.items() for it in values if it]
        done, message = self.call(command, *flags, *more)
        assert done.returncode == 0, message
        lines = map(json.loads, done.stdout.splitlines())
        cursor = re.search(r"continue with --from (\S+)", message)
        return Read([_seen_in_json(it) for it in lines], cursor and cursor[1])

    def read(self, query):
        end = f"--last={query.last}" if query.last else f"--limit={query.limit or 0}"
        return self.events("read", query, end)

    def follow(self, query, count):
        return self.events("tail", query, f"--limit={count}")

    def append(self, write):
        flags = [f"--expect={hunt}={it}" for hunt, it in write.expect.items()]
        if write.atomic is not None:
            flags.append(f"--atomic={json.dumps(write.atomic)}")
        stdin = "\n".join(map(json.dumps, _events_as_json(write))).encode()
        done, message = self.call("append", f"--key={write.key}", *flags, stdin=stdin)
        assert done.stdout, message
        return _verdicts_in_json(json.loads(done.stdout))


INTERFACES = [StockGrpc, Http, Rust, Python, Huntctl]
