"""Seeded inputs of `moot bench features`."""

from __future__ import annotations

import random
from dataclasses import dataclass
from itertools import accumulate, product
from typing import Any, Final

_SYLLABLES: Final = ("ba", "con", "de", "é", "fil", "ing", "ka", "lo", "men", "nü", "or", "pre", "re", "sta", "tion", "ver")
_WORDS: Final = ["".join(parts) for length in (1, 2, 3) for parts in product(_SYLLABLES, repeat=length)]
_ZIPF: Final = list(accumulate(1 / rank for rank in range(1, len(_WORDS) + 1)))


@dataclass(frozen=True, slots=True)
class Size:
    """The size of each kind of input.

    words, comments: of a ticket's body and discussion.
    documents: the small tickets in a query's page, an import, an export or a background upgrade.
    file_bytes: of an upload. Smaller files than these travel inside a message.
    handlers: how many are added to the code of a deployment.
    operations: how many are measured in a cell, unless its feature has a lower limit.
    """

    words: int
    comments: int
    documents: int
    file_bytes: int
    handlers: int
    operations: int


SIZES: Final = {
    "small": Size(words=40, comments=2, documents=20, file_bytes=300 << 10, handlers=0, operations=30),
    "large": Size(words=600, comments=300, documents=300, file_bytes=4 << 20, handlers=100, operations=4),
}


def _words(source: random.Random, count: int) -> str:
    return " ".join(source.choices(_WORDS, cum_weights=_ZIPF, k=count))


def ticket(size: Size, number: int) -> dict[str, Any]:
    """The content of a ticket, whose priority is its number."""
    source = random.Random(number)
    comments = [
        {"author": f"{_words(source, 1)}@example.com", "text": _words(source, 25), "votes": source.randrange(50)}
        for _ in range(size.comments)
    ]
    return {"title": _words(source, 6), "body": _words(source, size.words), "priority": number, "comments": comments}


def text(size: Size, number: int) -> str:
    """A text that is about as long as a ticket."""
    return "\n".join(comment["text"] for comment in ticket(size, number)["comments"])
