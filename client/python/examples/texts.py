"""The texts of clues and hints, from a file that organisers edit during play."""

import logging
import tomllib
from pathlib import Path
from typing import Any
from unicodedata import normalize


def parse(content: bytes) -> dict[str, Any]:
    texts = {}
    for clue, entry in tomllib.loads(content.decode("utf-8-sig")).items():
        if not isinstance(entry, dict) or entry.keys() - {"text", "hints"}:
            raise ValueError(f"[{clue}] must be a table with only `text` and `hints`")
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

    def read(self) -> dict[str, Any]:
        """Returns the last texts that were valid."""
        try:
            if (content := self.path.read_bytes()) != self._content:
                self._texts, self._content = parse(content), content
        except (OSError, ValueError) as error:
            problem = "save it as UTF-8" if isinstance(error, UnicodeError) else error
            logging.getLogger(__name__).error("%s is not loaded: %s", self.path, problem)
        return self._texts
