"""Drives a cluster through stubs generated from the .proto files alone, as a
client that is not ours would."""

import faults
import play
import reading
from producer import Producer

# One append more than a node's budget has room for.
LARGE_APPENDS = 17


def test_responses_follow_the_contract(prepare) -> None:
    cluster = prepare()
    faults.starts(cluster)
    # A follower forwards requests to the leader, and answers them all the same.
    node = cluster.others(cluster.leader())[0]
    producer = Producer(node, "python")
    second = Producer(node, "python 2")
    reading.reflects_itself(node)
    play.plays_a_hunt(node, producer)
    reading.answers_for_hunts(node)
    play.answers_duplicates(node, producer)
    play.refuses_what_is_malformed(node, producer)
    play.refuses_what_does_not_fit(node, producer)
    play.streams_appends(node, producer, second)
    reading.reads_history(node, producer)
    reading.subscribes(node, producer)
    faults.survives_a_kill(cluster, producer)
    faults.has_no_leader(cluster, producer)
    faults.is_deposed(cluster, producer, second)
    large = [
        Producer(cluster.leader(), f"large {number}") for number in range(LARGE_APPENDS)
    ]
    faults.is_overloaded(cluster, large)
    faults.drains(cluster, producer)
    faults.keeps_its_promise(cluster, [producer, second, *large])
