"""The texts of clues and hints, from a file that organisers edit during play."""

import logging
import tomllib
from pathlib import Path
from typing import Any
from unicodedata import normalize

log = logging.getLogger(__name__)


def parse(content: bytes) -> dict[str, Any]:
    texts = {}
    for clue, entry in tomllib.loads(content.decode("utf-8-sig")).items():
        if not isinstance(entry, dict):
            log.warning("the texts' key %s is ignored: a clue must be a table", clue)
            continue
        for key in entry.keys() - {"text", "hints"}:
            log.warning("the texts' key %s.%s is ignored: use `text` or `hints`", clue, key)
        text, hints = entry.get("text", ""), entry.get("hints", {})
        if not isinstance(hints, dict) or {type(it) for it in (text, *hints.values())} != {str}:
            raise ValueError(f'in [{clue}], write text = "..." and hints.ID = "..."')
        # huntlog stores ids in Unicode's composed form.
        hints = {normalize("NFC", hint): it for hint, it in hints.items()}
        texts[normalize("NFC", clue)] = {"text": text, "hints": hints}
    return texts


class Texts:
    def __init__(self, path: Path) -> None:
        self.path, self._content = path, b""
        self._texts: dict[str, Any] = {}
        if problem := self._load():
            raise SystemExit(problem)

    def read(self) -> dict[str, Any]:
        """Returns the last texts that were valid."""
        if problem := self._load():
            log.error("%s", problem)
        return self._texts

    def _load(self) -> str | None:
        try:
            # An editor empties the file while it saves.
            if (content := self.path.read_bytes()) and content != self._content:
                self._texts, self._content = parse(content), content
        except (OSError, ValueError) as error:
            problem = "save it as UTF-8" if isinstance(error, UnicodeError) else error
            return f"{self.path} is not loaded: {problem}"
        return None
