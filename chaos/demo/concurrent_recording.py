"""Recordings of two authors who edit one text concurrently.

The file format is `{kind: "concurrent", numAgents, endContent, txns: [{agent, parents, patches: [[position, deleted,
inserted]]}]}`. A position refers to the text that the author saw, which is the text after the transaction's parents.

When a recording is replayed at a different speed, each author sees more or less of the other's text, so the recorded positions
are no longer valid. Each patch is therefore converted to a stroke, which refers to characters by ID: the character that
precedes the insertion, and the characters to delete.

Invariant: a stroke refers only to characters from its own author and from the other author's first `needs` strokes.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from chaos.demo.recording import NotARecording, Patch, patch_of, unpacked
from cluster.foundation.text_files import json_of

CONCURRENT: Final = "concurrent"
AUTHORS: Final = 2
START: Final = -1
"""A sentinel for the character before the first one."""

Character = int
"""A character ID: the character's index among all that its author typed, times AUTHORS, plus the author's number."""


def names_of(author: int, typed: int, text: str) -> list[Character]:
    """Return the IDs of the characters of `text`. `typed` is the number of characters that the author typed before it."""
    return [(typed + each) * AUTHORS + author for each in range(len(text))]


@dataclass(frozen=True, slots=True)
class TextEdit:
    """One text edit by one author, expressed in character IDs instead of text offsets.

    needs: how many of the other author's edits must be applied before this one.
    after: the character that precedes the inserted text.
    """

    needs: int
    after: Character
    deletes: tuple[Character, ...]
    inserts: str


@dataclass(frozen=True, slots=True)
class ConcurrentRecording:
    """An editing trace of two concurrent authors.

    strokes: the edits of each author.
    end: the recorded final text.
    """

    name: str
    strokes: tuple[tuple[TextEdit, ...], ...]
    end: str

    @property
    def count(self) -> int:
        """The number of strokes of both authors."""
        return sum(len(strokes) for strokes in self.strokes)

    @property
    def characters_left(self) -> Counter[str]:
        """The number of times each letter must occur in the final text, regardless of how the edits interleave."""
        deleted = {name for strokes in self.strokes for stroke in strokes for name in stroke.deletes}
        left: Counter[str] = Counter()
        for author, strokes in enumerate(self.strokes):
            typed = (letter for stroke in strokes for letter in stroke.inserts)
            left.update(letter for place, letter in enumerate(typed) if place * AUTHORS + author not in deleted)
        return left

    def first(self, count: int) -> ConcurrentRecording:
        """Return a recording of each author's first strokes, omitting those that depend on later ones."""
        share = count // AUTHORS
        kept = tuple(tuple(stroke for stroke in strokes[:share] if stroke.needs <= share) for strokes in self.strokes)
        return ConcurrentRecording(self.name, kept, "")


class Characters:
    """A text represented as a list of character IDs. It remembers the predecessor of each deleted character."""

    __slots__ = ("_before", "names")

    def __init__(self) -> None:
        self.names: list[Character] = []
        self._before: dict[Character, Character] = {}

    def __len__(self) -> int:
        return len(self.names)

    def position_after(self, name: Character) -> int:
        """Return the position after a character or, if it was deleted, after its closest remaining predecessor."""
        while name in self._before:
            name = self._before[name]
        return 0 if name == START else self.names.index(name) + 1

    def place(self, name: Character) -> int | None:
        """The position of a character; None if it was deleted."""
        return None if name in self._before else self.names.index(name)

    def splice(self, at: int, delete: int, names: Iterable[Character]) -> None:
        """Delete `delete` characters at a position, and insert others there."""
        after = self.names[at - 1] if at else START
        for name in self.names[at : at + delete]:
            self._before[name] = after
        self.names[at : at + delete] = names


class _Typist:
    """One author's copy of the text, used to convert positional patches into `TextEdit` edits.

    strokes: the author's own edits.
    names: the IDs of the characters that each of those edits inserted.
    seen: the number of the other author's edits that have been applied.
    """

    def __init__(self, author: int) -> None:
        self._author = author
        self._typed = 0
        self.characters = Characters()
        self.strokes: list[TextEdit] = []
        self.names: list[list[Character]] = []
        self.seen = 0

    def see(self, other: _Typist, count: int) -> None:
        """Apply the other author's strokes up to `count`."""
        for stroke, names in zip(other.strokes[self.seen : count], other.names[self.seen : count], strict=True):
            for name in stroke.deletes:
                if (place := self.characters.place(name)) is not None:
                    self.characters.splice(place, 1, ())
            self.characters.splice(self.characters.position_after(stroke.after), 0, names)
        self.seen = max(self.seen, count)

    def edit(self, needs: int, at: int, deleted: int, inserted: str) -> None:
        """Convert a patch to a stroke and apply it. See Stroke for `needs`."""
        text = self.characters.names
        self.strokes.append(TextEdit(needs, text[at - 1] if at else START, tuple(text[at : at + deleted]), inserted))
        self.names.append(names_of(self._author, self._typed, inserted))
        self.characters.splice(at, deleted, self.names[-1])
        self._typed += len(inserted)


def is_concurrent(path: Path) -> bool:
    """Whether a file declares itself a two-author recording. Raises NotARecording, or OSError if it cannot be read."""
    return isinstance(found := _read(path), dict) and found.get("kind") == CONCURRENT


def load_concurrent(path: Path) -> ConcurrentRecording:
    """Read a recording. Raises NotARecording, or OSError if the file cannot be read."""
    found = _read(path)
    try:
        transactions = [_transaction(each) for each in found["txns"]]
        end = found["endContent"]
        strokes = _strokes(transactions)
    except (ValueError, KeyError, TypeError, IndexError) as error:
        raise NotARecording(f"{path} is not a recording of {AUTHORS} authors: {error!r}") from None
    if not isinstance(end, str) or not transactions:
        raise NotARecording(f"{path} is not a recording of {AUTHORS} authors: the text or the transactions are missing")
    recording = ConcurrentRecording(path.name, strokes, end)
    if Counter(end) != recording.characters_left:
        raise NotARecording(f"{path} is inconsistent: its transactions do not produce the characters of endContent")
    return recording


Transaction = tuple[int, list[int], list[Patch]]
"""(author, parents, patches)."""


def _read(path: Path) -> Any:
    try:
        return json_of(unpacked(path))
    except ValueError as error:
        raise NotARecording(f"{path} is not a recording: {error!r}") from None


def _transaction(each: dict[str, Any]) -> Transaction:
    author, parents, patches = each["agent"], each["parents"], each["patches"]
    if author not in range(AUTHORS) or not all(isinstance(parent, int) for parent in parents):
        raise ValueError("an author or a parent is not a number in range")
    return author, parents, [patch_of(patch) for patch in patches]


def _strokes(transactions: list[Transaction]) -> tuple[tuple[TextEdit, ...], ...]:
    """Turn transactions into the strokes of each author. An author sees exactly the text of a transaction's parents."""
    typists = [_Typist(author) for author in range(AUTHORS)]
    versions: list[list[int]] = []
    for number, (author, parents, patches) in enumerate(transactions):
        if any(not 0 <= parent < number for parent in parents):
            raise ValueError(f"transaction {number} comes before one of its parents")
        version = [max((versions[parent][each] for parent in parents), default=0) for each in range(AUTHORS)]
        typist, other = typists[author], 1 - author
        if version[author] != len(typist.strokes):
            raise ValueError(f"transaction {number} does not follow its author's last one")
        typist.see(typists[other], version[other])
        for at, deleted, inserted in patches:
            if not 0 <= at <= at + deleted <= len(typist.characters):
                raise ValueError(
                    f"transaction {number} edits {at}..{at + deleted} of a text of length {len(typist.characters)}"
                )
            typist.edit(version[other], at, deleted, inserted)
        version[author] = len(typist.strokes)
        versions.append(version)
    return tuple(tuple(typist.strokes) for typist in typists)


def make_concurrent(seed: int, strokes: int) -> dict[str, Any]:
    """Make a recording of two simulated authors, in the format of a file. The same seed gives the same recording.

    The authors type at random places, also in the other's text. They correct themselves, and see each other's strokes up to
    five strokes late.
    """
    choose = random.Random(seed)
    typists = [_Typist(author) for author in range(AUTHORS)]
    numbers: list[list[int]] = [[], []]
    transactions: list[dict[str, Any]] = []
    places = [0, 0]
    letters: dict[Character, str] = {}
    for number in range(strokes):
        author = choose.randrange(AUTHORS)
        typist, other = typists[author], 1 - author
        seen = max(typist.seen, len(numbers[other]) - choose.choice([0, 0, 1, 2, 5]))
        typist.see(typists[other], seen)
        if choose.random() < 0.05:
            places[author] = choose.randint(0, len(typist.characters))
        at = min(places[author], len(typist.characters))
        deleted = 1 if at and choose.random() < 0.1 else 0
        at -= deleted
        inserted = "" if deleted else choose.choice("etaoin shrdlu")
        typist.edit(seen, at, deleted, inserted)
        letters.update(dict.fromkeys(typist.names[-1], inserted))
        places[author] = at + len(inserted)
        parents = numbers[author][-1:]
        if seen:
            parents.append(numbers[other][seen - 1])
        transactions.append({"agent": author, "parents": parents, "patches": [[at, deleted, inserted]]})
        numbers[author].append(number)
    typists[0].see(typists[1], len(numbers[1]))
    end = "".join(letters[name] for name in typists[0].characters.names)
    return {"kind": CONCURRENT, "numAgents": AUTHORS, "endContent": end, "txns": transactions}
