"""A view of the hunt's events, cached in memory. An update reads only the new events."""

import re
import threading
import time
import unicodedata
from typing import Any, NamedTuple, Self

import huntlog
from huntlog.v1.definition_pb2 import HuntDefinition
from huntlog.v1.event_pb2 import Announced

GUESSES_SHOWN = 50
# Emoji and some scripts need these invisible characters.
JOINERS = re.compile(r"[\u200c\u200d\ufe0e\ufe0f\U000e0020-\U000e007f]")


def fold(name: str) -> str:
    """Returns the form in which names are compared."""
    return " ".join(unicodedata.normalize("NFKC", JOINERS.sub("", name)).casefold().split())


class Guess(NamedTuple):
    answer: str
    revision: int
    is_wrong: bool


class Solution(NamedTuple):
    """The right answers of a clue, and the revision from which they hold."""

    hashes: frozenset[bytes] = frozenset()
    matching: tuple[int, int] | None = None
    since: int = 0


class View:
    def __init__(self, client: huntlog.Client, **filter: Any) -> None:
        self._client, self._filter, self._lock = client, filter, threading.Lock()
        self._cursor, self._read_at = "earliest", 0.0
        self.names: dict[str, str] = {}
        self.announcements: list[Announced] = []
        self.guesses: dict[str, list[Guess]] = {}
        self.solutions: dict[str, Solution] = {}

    def update(self) -> Self:
        asked_at = time.monotonic()
        with self._lock:
            if self._read_at <= asked_at:  # Requests that have waited together share one read.
                started_at = time.monotonic()
                with self._client.read(start=self._cursor, **self._filter) as reader:
                    for committed in list(reader):  # A read that fails midway changes nothing.
                        self._apply(committed)
                self._cursor, self._read_at = reader.cursor, started_at
        return self

    def _apply(self, committed: huntlog.CommittedEvent) -> None:
        event = committed.event
        match event.WhichOneof("kind"):
            case "player_registered" | "player_renamed" as kind:
                self.names[event.player] = fold(getattr(event, kind).display_name)
            case "player_erased":
                self.names.pop(event.player, None)
            case "announced":
                self.announcements.append(event.announced)
            case "hunt_created" | "definition_replaced" | "definition_amended" as kind:
                self._define(getattr(event, kind).definition, committed.revision)
            case "answers_changed":
                change = event.answers_changed
                old = self.solutions.get(change.clue, Solution())
                hashes = old.hashes.union(change.add_hashes).difference(change.remove_hashes)
                self.solutions[change.clue] = Solution(hashes, old.matching, committed.revision)
            case "clue_attempted" if answer := event.clue_attempted.answer:
                clue = event.clue_attempted.clue
                is_wrong = any(it.HasField("answer_wrong") for it in committed.effects)
                guess = Guess(answer, committed.revision, is_wrong)
                self.guesses[clue] = [guess, *self.guesses.get(clue, [])][:GUESSES_SHOWN]

    def _define(self, definition: HuntDefinition, revision: int) -> None:
        for clue in definition.clues:
            old = self.solutions.get(clue.id, Solution())
            hashes, matching = frozenset(clue.answer_hashes), (definition.answer_rule, clue.match)
            if definition.answers_cut or (hashes, matching) != (old.hashes, old.matching):
                self.solutions[clue.id] = Solution(hashes, matching, revision)
