import os
import signal

import pytest
from nodes import Nodes

from cluster import Cluster

# Many steps retry until they succeed, so only this limit ends a test that is stuck.
TEST_SECONDS_MAX = 300
# The nodes share the CPU. With the default timers, they would take each other for dead.
TIMERS = ["--raft-heartbeat-ms=50", "--raft-election-min-ms=150", "--raft-election-max-ms=300"]


@pytest.fixture
def prepare(tmp_path, monkeypatch):
    """Prepares three nodes in the working directory, without starting them."""
    monkeypatch.chdir(tmp_path)
    for name in [name for name in os.environ if name.startswith("HUNTLOG_")]:
        monkeypatch.delenv(name)
    prepared = []

    def prepare(*flags, partitions=1):
        prepared.append(Nodes(tmp_path, 3, partitions, [*TIMERS, *flags]))
        return Cluster(prepared[-1])

    signal.signal(signal.SIGALRM, lambda *_: pytest.fail("the test is stuck"))
    signal.alarm(TEST_SECONDS_MAX)
    yield prepare
    signal.alarm(0)
    for nodes in prepared:
        nodes.close()
    # pytest shows this only after a failure.
    for log in sorted(tmp_path.glob("node*.log")):
        print(log.name, *log.read_text().splitlines()[-20:], sep="\n")
