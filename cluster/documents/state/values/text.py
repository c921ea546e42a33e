"""`Text`: a string that several users edit concurrently.

    self.body.splice(at, delete, insert, base=position_the_client_saw)

The most recent splices are retained as (document index, at, deleted, inserted). An edit may specify the document index at which
it was made (`base`), and is then transformed against the splices after that index. Without `base`, the offsets refer to the
current text. A client keeps one edit per text in flight and merges further input into the next edit, because the document
cannot distinguish the client's own in-flight edits from those of other clients.

The characters are stored in chunks, so the cost of a splice does not depend on the length of the text. A cursor caches the
location of the last splice, because the next one is usually nearby.

Invariant: the text is the concatenation of the chunks. No chunk is longer than CHUNK_MAX, and none is empty unless it is the
only one. `_floor` is the earliest document index that an edit can use as its base. Offsets are in code points.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import Any

from cluster.documents.meter import CHECKED_PER_STEP, METER, charge_checked, charge_since
from cluster.documents.state.errors import StaleEdit, StaleHandle
from cluster.documents.state.iterables import affordable_list
from cluster.documents.state.journal import SPLICE, Journal
from cluster.documents.state.locations import log
from cluster.documents.state.node import Node, copied_from
from cluster.documents.state.types import Schema, StateType, check_encodable, expected, of_another_document
from cluster.documents.state.values.splices import Splice, edit_of, rebase
from cluster.documents.stored_formats.rules import COPY_STEPS, FULL_METERING, STATE_OPERATORS

CHUNK_MAX = 8192
CHUNK_SIZE = 4096
CHUNK_MIN = 512
CHARGE_SHIFT = 6
"""The base-2 logarithm of the number of code points that cost one step."""
PAIR_CHARGE = 4
"""The steps charged for transforming one splice of an edit against one retained splice."""
SPLICE_SIZE = 16
"""The approximate size of one retained splice, in bytes."""
SAVED_AFTER = 256
"""The number of undo entries after which a command saves a text whole, which costs as much as undoing a few splices."""

Retained = tuple[int, int, int, int]
"""(document index, at, deleted, inserted)."""


class Text(Node):
    """A string that several users can edit concurrently. It supports `str(text)`, `+=`, and comparison with str and Text.

    An edit consists of *splices*, each of which deletes and inserts characters at one offset. The edit's `base` is the index of
    the document position at which the user saw the text. The Text retains its recent splices, and uses those splices to adjust
    the edit's offsets for the changes made since `base`.
    """

    __slots__ = ("_chunks", "_cursor", "_cursor_start", "_floor", "_joined", "_length", "_retained")

    def __init__(self, text: str = "") -> None:
        """Create a detached text. Raises TypeError, or ValueError for a lone surrogate."""
        _check(text)
        self._lifetime = None
        self._charge(len(text) >> CHARGE_SHIFT)
        self._parent = None
        self._slot = None
        self._fill(text)
        self._floor = 0
        self._retained: deque[Retained] = deque()

    def _fill(self, text: str) -> None:
        self._chunks = _split(text)
        self._length = len(text)
        self._joined: str | None = text
        self._cursor = 0
        self._cursor_start = 0

    # Reading

    def __str__(self) -> str:
        self._check_live()
        self._charge(self._length >> CHARGE_SHIFT)  # charged even if cached, because replicas' caches differ
        return self._content()

    def _charge(self, amount: int) -> None:
        if self._lifetime is not None and self._lifetime.journal is not None:
            super()._charge(amount)
        else:  # detached, or reached through an ancestor
            charge_since(COPY_STEPS, amount)

    def _content(self) -> str:
        if self._joined is None:
            self._joined = "".join(self._chunks)
        return self._joined

    def __len__(self) -> int:
        self._check_live()
        return self._length

    def __bool__(self) -> bool:
        return self._length > 0

    def __getitem__(self, index: int | slice) -> str:
        return str(self)[index]

    def __contains__(self, part: str) -> bool:
        return part in str(self)

    def __eq__(self, other: object) -> bool:
        if isinstance(other, Text | str):
            return str(self) == str(other)
        return NotImplemented

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return f"Text({str(self)!r})"

    # Writing

    def splice(self, at: int, delete: int = 0, insert: str = "", *, base: int | None = None) -> int:
        """Delete `delete` code points at offset `at`, and insert `insert` in their place. `at` refers to the text as of `base`,
        or to the current text if `base` is omitted. Returns the offset at which the splice was applied to the current text.

        Raises IndexError for an invalid offset, ValueError if `base` is ahead of the document, and StaleEdit if the splices
        since `base` are no longer retained. After an error, the text is unchanged.
        """
        journal = self._writing()
        if type(at) is not int or type(delete) is not int:
            _check_offsets(at, delete)
        if type(insert) is not str or len(insert) >= CHECKED_PER_STEP or not insert.isascii():
            _check(insert)

        if base is None or journal is None:
            if at < 0 or delete < 0 or at + delete > self._length:
                self._check_range(at, delete, self._length)
            self._write(at, delete, insert, journal)
            return at

        later, length = self._later(base, journal)
        self._check_range(at, delete, length)
        edit = edit_of((at, delete, len(insert)))
        for earlier in later:
            edit.over(earlier)

        first = len(journal.log)
        for start, count, inserts in edit.splices():
            self._write(start, count, insert if inserts else "", journal, first)
        return edit.point

    def edit(self, splices: Iterable[tuple[int, int, str]], *, base: int) -> None:
        """Atomically apply a sequence of splices, each given as `(at, delete, insert)`. The first splice refers to the text as
        of `base`, and each later one to the result of the previous splice.

        Raises the same errors as `splice`. After an error, the text is unchanged.
        """
        journal = self._writing()
        own = [(at, delete, insert) for at, delete, insert in affordable_list(splices)]
        if journal is None:
            raise StaleHandle("edit requires a Text that is stored in a document")

        later, length = self._later(base, journal)
        if not later:  # otherwise the charge per pair covers the splices
            charge_since(FULL_METERING, PAIR_CHARGE * len(own))

        for at, delete, insert in own:
            _check_offsets(at, delete)
            _check(insert)
            self._check_range(at, delete, length)
            length += len(insert) - delete

        journal.charge_for(PAIR_CHARGE * len(own) * len(later))
        carried, _ = rebase([(at, delete, len(insert)) for at, delete, insert in own], later)
        first = len(journal.log)
        for (_, _, insert), steps in zip(own, carried, strict=True):
            for start, count, inserts in steps:
                self._write(start, count, insert if inserts else "", journal, first)

    def append(self, text: str) -> None:
        """Append a string."""
        self.splice(self._length, 0, text)

    def __iadd__(self, text: str) -> Text:
        if METER.semantics < STATE_OPERATORS or not isinstance(text, str):
            return NotImplemented
        self.append(text)
        return self

    @property
    def earliest_base(self) -> int:
        """The lowest `base` that an edit can have without being refused with StaleEdit."""
        return self._floor

    def _later(self, base: int, journal: Journal) -> tuple[list[Splice], int]:
        """Return the splices after index `base`, in order, and the length of the text at `base`."""
        if type(base) is not int:
            raise expected("a document index", base)
        if base > journal.index:
            raise ValueError(f"the edit's base {base} is ahead of the document's index {journal.index}")
        if base < self._floor:
            raise StaleEdit(self._content(), journal.index)

        later: list[Splice] = []
        length = self._length
        for index, at, deleted, inserted in reversed(self._retained):
            if index <= base:
                break
            later.append((at, deleted, inserted))
            length += deleted - inserted

        journal.charge_for(len(later))
        later.reverse()
        return later, length

    @staticmethod
    def _check_range(at: int, delete: int, length: int) -> None:
        if at < 0 or delete < 0 or at + delete > length:
            raise IndexError(f"a splice of {delete} at {at} is out of range for a text of length {length}")

    def _write(self, at: int, delete: int, insert: str, journal: Journal | None, edit: int | None = None) -> None:
        if not delete and not insert:
            return
        if journal is None:
            self._charge((delete + len(insert)) >> CHARGE_SHIFT)
            self._replace(at, delete, insert)
            return

        inserted = len(insert)
        if steps := (delete + inserted) >> CHARGE_SHIFT:
            journal.charge_for(steps)

        retained = self._retained
        floor = self._floor
        capacity = journal.splices_retained_max - len(retained)
        grown = inserted - delete + SPLICE_SIZE * (1 if capacity > 0 else capacity)
        deleted = self._moot_between(at, at + delete) if delete else ""
        log(journal, self, grown, 0, SPLICE, (), None, (at, delete, insert), (deleted, edit))  # first, because it may raise
        is_saved = id(self) in journal.saved or (len(journal.undo) >= SAVED_AFTER and self._moot_save(journal))

        self._replace(at, delete, insert)
        retained.append((journal.index, at, delete, inserted))
        evicted: list[Retained] | None = None
        if capacity <= 0:
            evicted = [retained.popleft()] if capacity == 0 else [retained.popleft() for _ in range(1 - capacity)]
            self._floor = evicted[-1][0] if evicted[-1][0] > floor else floor
        if not is_saved:
            journal.undo.append((self._undo_write, at, inserted, deleted, evicted, floor))

    def _moot_save(self, journal: Journal) -> bool:
        """Make a rollback restore the current text instead of undoing each further splice. Returns True."""
        journal.save(self, (self._moot_restore, self._chunks.copy(), self._length, self._retained.copy(), self._floor))
        return True

    def _moot_restore(self, chunks: list[str], length: int, retained: deque[Retained], floor: int) -> None:
        self._chunks = chunks
        self._length = length
        self._retained = retained
        self._floor = floor
        self._joined = None
        self._cursor = 0
        self._cursor_start = 0

    def _undo_write(self, at: int, inserted: int, deleted: str, evicted: list[Retained] | None, floor: int) -> None:
        self._replace(at, inserted, deleted)
        if evicted is not None:
            self._retained.extendleft(reversed(evicted))
        self._retained.pop()
        self._floor = floor

    # Chunk storage

    def _moot_between(self, start: int, stop: int) -> str:
        """Return a substring without joining the chunks. Costs no steps."""
        index = self._cursor
        offset = start - self._cursor_start
        if not 0 <= offset <= len(self._chunks[index]):
            index, begin = self._seek(start)
            offset = start - begin
        found = self._chunks[index][offset : offset + stop - start]
        rest = stop - start - len(found)
        if not rest:
            return found
        parts = [found]
        while rest:
            index += 1
            parts.append(self._chunks[index][:rest])
            rest -= len(parts[-1])
        return "".join(parts)

    def _replace(self, at: int, delete: int, insert: str) -> None:
        """Replace characters in the chunks, without journaling or retaining the splice."""
        self._joined = None
        self._length += len(insert) - delete

        chunks = self._chunks
        first = self._cursor
        offset = at - self._cursor_start
        chunk = chunks[first]
        size = len(chunk)
        if not 0 <= offset <= size:
            first, start = self._seek(at)
            chunk = chunks[first]
            offset = at - start
            size = len(chunk)

        stop = offset + delete
        if stop <= size:
            chunk = f"{chunk[:offset]}{insert}{chunk[stop:]}"
            if CHUNK_MIN <= len(chunk) <= CHUNK_MAX or (len(chunks) == 1 and len(chunk) <= CHUNK_MAX):
                chunks[first] = chunk
                return
            self._place(first, first + 1, chunk)
            return

        last = first
        rest = stop - size
        while rest:
            last += 1
            part = chunks[last]
            tail = part[rest:]
            rest -= min(rest, len(part))
        self._place(first, last + 1, chunk[:offset] + insert + tail)

    def _place(self, first: int, end: int, text: str) -> None:
        """Replace the chunks [first, end) with `text`, which is merged with a neighbor if it is short."""
        chunks = self._chunks
        if len(text) < CHUNK_MIN:
            if end < len(chunks) and len(text) + len(chunks[end]) <= CHUNK_MAX:
                text += chunks[end]
                end += 1
            elif first > 0 and len(text) + len(chunks[first - 1]) <= CHUNK_MAX:
                first -= 1
                text = chunks[first] + text
                self._cursor = first
                self._cursor_start -= len(chunks[first])
        assert text or (first == 0 and end == len(chunks)), "an empty chunk joins its neighbour"
        chunks[first:end] = _split(text)

    def _seek(self, at: int) -> tuple[int, int]:
        """Return the index and start offset of the chunk that contains offset `at` or ends there."""
        chunks = self._chunks
        index = self._cursor
        start = self._cursor_start
        if at < start:
            if at < start - at:
                index = 0
                start = 0
            else:
                while at < start:
                    index -= 1
                    start -= len(chunks[index])
        while at > start + len(chunks[index]):
            start += len(chunks[index])
            index += 1
        self._cursor = index
        self._cursor_start = start
        return index, start

    def _moot_is_new(self) -> bool:
        return False  # so that `_date` is called

    def _date(self, journal: Journal) -> None:
        """Reject earlier bases from now on: edits with such a base were made on the previous value at this location."""
        journal.undo.append((self._moot_undo_date, self._floor))
        self._floor = journal.index

    def _moot_undo_date(self, floor: int) -> None:
        self._floor = floor

    def _moot_snapshot(self) -> list[str]:
        return self._chunks.copy()

    def _clone(self, depth: int = 0) -> Text:
        return copied_from(self, Text(self._content()))


def _check_offsets(at: object, delete: object) -> None:
    if type(at) is not int or type(delete) is not int:
        raise expected("integer offsets", at if type(at) is not int else delete)


def _check(text: object, *, loaded: bool = False) -> None:
    if type(text) is not str:
        raise expected("str", text)
    if not loaded:
        charge_checked(len(text))
    if not text.isascii():
        check_encodable(text)


def _split(text: str) -> list[str]:
    if len(text) <= CHUNK_MAX:
        return [text]
    return [text[start : start + CHUNK_SIZE] for start in range(0, len(text), CHUNK_SIZE)]


class TextType(StateType):
    """The state type of `Text`.

    The JSON form is a string; the stored (plain) form is [text, floor, [index, at, deleted, inserted]...]. `floor` is the
    earliest document index that an edit can use as its base, and each inner list is a retained splice.
    """

    __slots__ = ()

    leaf = False
    exact = False

    def admit(self, value: Any, depth: int = 0) -> Text:
        if isinstance(value, Text):
            return value._clone()
        return Text(value)

    def take(self, value: Any) -> Text:
        return value if isinstance(value, Text) and not of_another_document(value) else self.admit(value)

    def empty(self) -> Text:
        """Return an empty, detached text."""
        return Text()

    def to_plain(self, value: Any) -> list[Any]:
        return [value._content(), value._floor, list(value._retained)]

    def from_plain(self, plain: Any) -> Text:
        if type(plain) is not list or len(plain) != 3 or type(plain[1]) is not int or type(plain[2]) is not list:
            raise expected("a text with its splices", plain)
        text = Text()
        _check(plain[0], loaded=True)
        text._fill(plain[0])  # not charged, because replicas load a document at different times
        text._floor = plain[1]
        for retained in plain[2]:
            if type(retained) is not list or len(retained) != 4 or not all(type(part) is int for part in retained):
                raise ValueError("expected a retained splice as four integers")
            text._retained.append((retained[0], retained[1], retained[2], retained[3]))
        return text

    def plain_to_json(self, plain: Any) -> str:
        return plain[0]  # type: ignore[no-any-return]

    def from_json(self, value: Any, depth: int = 0) -> Text:
        return Text(value)

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "string"}

    def size(self, value: Any) -> int:
        return 15 + int(value._length) + SPLICE_SIZE * len(value._retained)
