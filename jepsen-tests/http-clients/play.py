"""Plays a hunt with the package that openapi-python-client has generated."""

import sys
from uuid import uuid4

from huntlog_client import Client, models
from huntlog_client.api.default import (
    append_events,
    get_hunt,
    get_player,
    get_scoreboard,
    read_events,
)

HUNT, PLAYER = "python", "zoë"
client = Client(sys.argv[1])


def append(**fields: object) -> list[models.Effect]:
    event = models.Event(hunt=HUNT, **fields)
    appended = append_events.sync(client=client, body=event, idempotency_key=str(uuid4()))
    assert isinstance(appended, models.Appended) and appended.outcomes[0].accepted, appended
    return appended.outcomes[0].accepted.effects


clue = models.Clue(id="bollard", answers=["seven"], points=5)
append(hunt_created=models.HuntCreated(models.Definition(clues=[clue])))
append(hunt_started=models.HuntStarted())
append(player=PLAYER, player_registered=models.PlayerRegistered(display_name="Zoë"))
before = get_player.sync(HUNT, PLAYER, client=client)
effects = append(player=PLAYER, clue_attempted=models.ClueAttempted(clue="bollard", answer="seven"))
assert effects[0].clue_solved == models.EffectClueSolved(clue="bollard", rank=1, points=5), effects

board = get_scoreboard.sync(HUNT, client=client, public_view=True)
assert [(row.display_name, row.points) for row in board.rows] == [("Zoë", 5)], board

page = read_events.sync(client=client, hunt=[HUNT], from_=before.cursor)
assert [it.event.clue_attempted.clue for it in page.events] == ["bollard"], page

assert get_hunt.sync(HUNT, client=client).definition.clues[0].id == "bollard"
assert get_hunt.sync("absent", client=client).status == 404
