"""A directory of documents for tests of steering."""

from __future__ import annotations

from dataclasses import dataclass, field

from cluster.ids import Name


@dataclass
class Leaders:
    """A directory with a given leader for each key. The document with the key `lobby` pins its viewers."""

    here: str = "a"
    by_key: dict[str, str] = field(default_factory=dict)

    def leader(self, document: Name) -> str:
        return self.by_key.get(document[1], "")

    def pins_viewers(self, document: Name) -> bool:
        return document[1] == "lobby"
