"""Folds the output of `huntctl event read` without any of huntlog's code, and
compares the result with a node's scoreboard at 1,000 random moments. The arguments
are the node's client address and a file with the events of one hunt."""

import json
import random
import sys

from google.protobuf.timestamp_pb2 import Timestamp

from cluster import Node
from stubs import hunt_pb

MOMENTS = 1_000


def scoreboards(events: list, wanted: set) -> dict:
    """Returns the rows (player, solves) after each wanted revision, best first. Every
    clue of the recorded hunt has one point, and the earlier last solve breaks a tie."""
    players, boards = {}, {}
    for committed in events:
        event = committed["event"]
        if "player_registered" in event:
            players[event["player"]] = (0, committed["offset"])
        if any("clue_solved" in effect for effect in committed.get("effects", [])):
            players[event["player"]] = (players[event["player"]][0] + 1, committed["offset"])
        if committed["revision"] in wanted:
            order = sorted(players, key=lambda id: (-players[id][0], players[id][1]))
            boards[committed["revision"]] = [(id, players[id][0]) for id in order]
    return boards


def moment_of(committed: dict, last_at: dict) -> tuple:
    """Names the moment after an event in one of the three ways. Returns it with its revision."""
    way = random.randrange(3)
    if way == 0:
        return hunt_pb.Moment(offset=committed["offset"] + 1), committed["revision"]
    if way == 1:
        return hunt_pb.Moment(revision=committed["revision"]), committed["revision"]
    time = Timestamp()
    time.FromJsonString(committed["committed_at"])
    return hunt_pb.Moment(time=time), last_at[committed["committed_at"]]


def main() -> None:
    node = Node(1, sys.argv[1])
    with open(sys.argv[2], encoding="utf-8") as lines:
        events = [json.loads(line) for line in lines]
    hunt = events[0]["event"]["hunt"]
    last_at = {committed["committed_at"]: committed["revision"] for committed in events}
    moments = [moment_of(committed, last_at) for committed in random.sample(events, MOMENTS)]
    expected = scoreboards(events, {revision for _, revision in moments})
    assert max(board[0][1] for board in expected.values() if board) > 30
    for moment, revision in moments:
        request = hunt_pb.GetScoreboardRequest(hunt=hunt, at=moment, page_size=1_000)
        answer = node.hunts.GetScoreboard(request, timeout=30)
        assert answer.as_of.revision == revision, (moment, answer.as_of)
        assert [(row.player, row.points) for row in answer.rows] == expected[revision], moment


if __name__ == "__main__":
    main()
