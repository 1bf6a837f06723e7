import itertools
import os
import subprocess
import sys
from pathlib import Path

import pytest
from nodes import Nodes

import huntlog
from huntlog import _cluster, events

_numbers = itertools.count()


@pytest.fixture(scope="session", autouse=True)
def _private_environment(tmp_path_factory):
    """Keeps the user's contexts and endpoints out of the tests."""
    with pytest.MonkeyPatch.context() as patch:
        for name in [name for name in os.environ if name.startswith(("HUNTLOG_", "SITE_"))]:
            patch.delenv(name)
        patch.delenv("GRPC_ENABLE_FORK_SUPPORT", raising=False)
        patch.setenv("XDG_CONFIG_HOME", str(tmp_path_factory.mktemp("config")))
        yield


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    with Nodes(tmp_path_factory.mktemp("nodes"), 3, partitions=2) as nodes:
        yield nodes


@pytest.fixture
def nodes(cluster):
    """The shared cluster, healed after a test that has killed or stopped nodes."""
    cluster.heal()
    return cluster


@pytest.fixture
def client(nodes):
    with huntlog.Client(nodes.endpoints, timeout=30) as client:
        yield client


@pytest.fixture
def new_hunt(nodes):
    """Makes a running hunt in a given partition, with the player ada and the clue bollard."""
    with huntlog.Client(nodes.endpoints, timeout=30) as client:

        def new_hunt(partition=0):
            names = (f"hunt-{number}" for number in _numbers)
            hunt = next(name for name in names if client.locate(name) == partition)
            clue = {"id": "bollard", "answers": ["seven"], "points": 5}
            outcomes = client.producer().append(
                events.hunt_created(hunt, {"clues": [clue]}),
                events.hunt_started(hunt),
                events.player_registered(hunt, "ada"),
            )
            assert all(outcome.accepted for outcome in outcomes)
            return hunt

        yield new_hunt


@pytest.fixture
def hunt(new_hunt):
    return new_hunt()


@pytest.fixture
def payloads(client):
    """Reads the texts of a hunt's custom events."""
    return lambda hunt: [
        it.event.custom.payload.decode() for it in client.read(hunt, kinds="custom")
    ]


@pytest.fixture
def intercept(monkeypatch):
    """Passes each Append through `hook(attempt, send)`. Returns the requests as they were sent."""
    original, sent = _cluster.Cluster.send, []

    def intercept(hook, intercepted="EventService/Append"):
        async def send(cluster, node, partition, method, request, *rest):
            def forward():
                return original(cluster, node, partition, method, request, *rest)

            if method != intercepted:
                return await forward()
            sent.append(request.SerializeToString())
            return await hook(len(sent), forward)

        monkeypatch.setattr(_cluster.Cluster, "send", send)
        return sent

    return intercept


@pytest.fixture
def python(nodes):
    """Starts a program that uses the library, with the cluster's endpoints in its environment."""
    started = []
    library = str(Path(huntlog.__file__).parents[1])
    settings = {"HUNTLOG_ENDPOINTS": nodes.endpoints, "PYTHONPATH": library}

    def python(code, *arguments, **options):
        command = [sys.executable, "-u", "-c", code, *arguments]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE} | options
        started.append(subprocess.Popen(command, env=os.environ | settings, text=True, **pipes))
        return started[-1]

    yield python
    for process in started:
        with process:
            process.kill()
