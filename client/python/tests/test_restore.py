import shutil
import signal
import subprocess

import pytest
from nodes import BINARIES, Nodes

import huntlog
from huntlog import events


def forked(call, *arguments, **keywords):
    with pytest.raises(huntlog.Error) as raised:
        call(*arguments, **keywords)
    assert raised.value.reason == "HISTORY_FORKED", raised.value
    return raised.value


def test_clients_are_told_the_cut(tmp_path):
    step = events.custom("pier", "step", "")
    with Nodes(tmp_path, 1) as node, huntlog.Client(node.endpoints, timeout=30) as old:
        node.ctl("group", "create", "g")
        producer = old.producer()
        producer.append(events.hunt_created("pier", {"clues": [{"id": "a", "answers": ["b"]}]}))
        node.ctl("backup", "backup")
        producer.append(step)
        subscription = old.subscribe(start="beginning")
        kept, lost = (next(subscription) and subscription.cursor for _ in range(2))
        assert subscription.cursor_with_cluster_id == lost

        node.kill(1)
        shutil.rmtree(tmp_path / "data1")
        restore = [BINARIES / "huntlog-node", "restore", "--from=backup", "--config=node1.toml"]
        subprocess.run(restore, cwd=tmp_path, check=True, capture_output=True)
        node.heal()

        assert forked(producer.append, step).cuts[0].offset == 1
        assert isinstance(forked(producer.append, step), huntlog.NotApplied)
        forked(next, subscription)
        forked(old.worker("g").run, lambda _: None)
        with huntlog.Client(node.endpoints, timeout=30) as new:
            new.producer().append(step, step)
            assert [it.offset for it in new.read(start=kept)] == [1, 2]
            assert [it.offset for it in new.read(start="0:2")] == [2]
            assert forked(new.read, start=lost).cuts[0].offset == 1
            with pytest.raises(huntlog.Error, match="WRONG_CLUSTER"):
                new.read(start="0:1@other")


def test_a_frozen_node_does_not_hide_a_restore(tmp_path):
    with Nodes(tmp_path, 3) as nodes:
        leader = nodes.leaders()[0]
        with huntlog.Client([nodes.addresses[leader]], timeout=30) as client:
            created = events.hunt_created("pier", {"clues": [{"id": "a", "answers": ["b"]}]})
            client.append(created, key="create")
            nodes.ctl("backup", "backup")
            for number in nodes.addresses:
                nodes.kill(number)
                shutil.rmtree(tmp_path / f"data{number}")
            restore = [BINARIES / "huntlog-node", "restore", "--from=backup", "--config=node1.toml"]
            subprocess.run(restore, cwd=tmp_path, check=True, capture_output=True)
            nodes.heal()
            nodes.signal(signal.SIGSTOP, leader)
            forked(client.hunt, "pier")
