"""The client side of operational transformation for a collaboratively edited text. This module performs no I/O.

Local edits are visible immediately and sent to the document later. At any time:

    local text = the document's text at index `base` + the edit in flight + edits waiting to be sent

The document orders all edits and transforms each against the edits before it. The client transforms remote edits against its
own by the same rules, so both converge on the same text (Nichols et al., UIST 1995).

Invariant: when no edit is in flight or waiting, the local text equals the document's text at `base`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import Final

from cluster.documents.state.values.splices import Splice as Shape
from cluster.documents.state.values.splices import rebase

TYPED_MAX: Final = 256
"""The maximum number of splices in one edit. Further splices wait for the next edit."""

SEARCHED_MAX: Final = 256
"""The largest change, in splices, that is searched for the local edit. A larger change is treated as entirely remote."""

Splice = tuple[int, int, str]
"""(offset, number of deleted characters, inserted text). Offsets count code points."""


def apply_splices(text: str, splices: Iterable[Splice]) -> str:
    """Apply splices to a text, each to the result of the previous one."""
    for at, delete, insert in splices:
        text = text[:at] + insert + text[at + delete :]
    return text


def difference(old: str, new: str) -> list[Splice]:
    """Return a single splice that turns `old` into `new`, or an empty list if they are equal."""
    if old == new:
        return []
    shorter = min(len(old), len(new))
    head = 0
    while head < shorter and old[head] == new[head]:
        head += 1
    tail = 0
    while tail < shorter - head and old[-1 - tail] == new[-1 - tail]:
        tail += 1
    return [(head, len(old) - head - tail, new[head : len(new) - tail])]


class LocalText:
    """A client's copy of a collaboratively edited text, including its unacknowledged edits.

    text: the text that the local user sees.
    base: the index of the latest document position whose edits `text` includes.
    """

    __slots__ = ("_answered", "_arrived", "_document", "_earliest_base", "_in_flight", "_sent", "_waiting", "base", "text")

    def __init__(self, text: str, base: int) -> None:
        self.text = text
        self.base = base
        self._document = text
        self._in_flight = False
        self._sent: list[Splice] = []
        self._waiting: list[Splice] = []
        self._answered: int | None = None
        self._earliest_base = 0
        self._arrived: deque[tuple[int, list[Splice] | None, str]] = deque()

    @property
    def settled(self) -> bool:
        """Whether the document has applied all local edits."""
        return not self._in_flight and not self._waiting

    def splice(self, at: int, delete: int, insert: str) -> None:
        """Edit the text. Raises IndexError, and changes nothing, if the range is outside the text."""
        if at < 0 or delete < 0 or at + delete > len(self.text):
            raise IndexError(f"cannot delete {delete} characters at offset {at} of a text of length {len(self.text)}")
        if not delete and not insert:
            return
        self.text = apply_splices(self.text, [(at, delete, insert)])
        if self._waiting and not delete:
            last_at, last_delete, last_insert = self._waiting[-1]
            if last_at + len(last_insert) == at:  # merge with the previous splice when typing continues at its end
                self._waiting[-1] = (last_at, last_delete, last_insert + insert)
                return
        self._waiting.append((at, delete, insert))

    def take(self) -> list[Splice]:
        """Return the splices to send next, as one edit based on `base`. Empty if an edit is in flight or none is waiting.

        The caller must send them, and then call exactly one of `answered` and `refused`.
        """
        if self._in_flight or not self._waiting or self.base < self._earliest_base:
            return []
        self._in_flight = True
        self._sent = self._waiting[:TYPED_MAX]
        self._waiting = self._waiting[TYPED_MAX:]
        return self._sent

    def answered(self, index: int) -> list[Splice]:
        """Record that the document applied the in-flight edit at `index`. Returns the same as `changed`."""
        assert self._in_flight, "no edit is in flight"
        assert self._answered is None, "an edit is answered once"
        self._answered = index
        return self._take_in()

    def refused(self, earliest_base: int) -> list[Splice]:
        """Record that the document refused the in-flight edit because its base was too old.

        The edit returns to the front of the queue, and waits until the local text includes the document's state at
        `earliest_base`. Returns the same as `changed`.
        """
        assert self._in_flight, "no edit is in flight"
        assert self._answered is None, "an edit is answered once"
        self._earliest_base = earliest_base
        self._waiting = self._sent + self._waiting
        self._sent = []
        self._in_flight = False
        return self._take_in()

    def changed(self, index: int, text: str, splices: list[Splice] | None) -> list[Splice]:
        """Process a new document state: its text at `index` and, if known, the splices that produced it.

        Returns the resulting changes to the local text, so that the caller can move cursors and selections. While an edit is in
        flight, the new state may include that edit, so the changes are deferred until `answered` or `refused` returns them.
        """
        self._arrived.append((index, splices, text))
        return self._take_in()

    def _take_in(self) -> list[Splice]:
        """Apply the buffered states for which it is known whether they include the in-flight edit."""
        moved: list[Splice] = []
        while self._arrived and (not self._in_flight or self._answered is not None):
            index, splices, text = self._arrived.popleft()
            if self._answered is not None and index >= self._answered:
                moved += self._with_own(text, splices)
                self._answered = None
                self._sent = []
                self._in_flight = False
            else:
                moved += self._of_others(difference(self._document, text) if splices is None else splices)
            self._document = text
            self.base = index
        return moved

    def _of_others(self, others: list[Splice]) -> list[Splice]:
        """Apply remote splices, and transform the local edits against them."""
        self._sent, others = carry(self._sent, others)
        self._waiting, others = carry(self._waiting, others)
        self.text = apply_splices(self.text, others)
        return others

    def _with_own(self, text: str, splices: list[Splice] | None) -> list[Splice]:
        """Apply a change that includes the in-flight edit. All its other splices are remote.

        If the local edit cannot be found in the change, because the view was replaced or changes were coalesced, the whole
        remaining difference is treated as a remote edit.
        """
        found = None if splices is None else _split_around(self._sent, splices)
        if found is None:
            others = difference(apply_splices(self._document, self._sent), text)
        else:
            before, after = found
            _, carried = carry(self._sent, before)
            others = carried + after
        self._waiting, others = carry(self._waiting, others)
        self.text = apply_splices(self.text, others)
        return others


def carry(own: list[Splice], others: list[Splice]) -> tuple[list[Splice], list[Splice]]:
    """Transform local and remote splices against each other. The remote splices come first in the document's order.

    See `splices.rebase`.
    """
    if not own or not others:
        return own, others
    texts = iter([insert for _, _, insert in others])
    steps, after = rebase(_shapes(own), _shapes(others))
    carried = [
        (at, delete, insert if inserts else "")
        for (_, _, insert), parts in zip(own, steps, strict=True)
        for at, delete, inserts in parts
        if delete or (inserts and insert)
    ]
    # Remote splices keep their order and insertions. Deletions may be split, and empty ones are dropped.
    inserting = [insert for insert in texts if insert]
    moved: list[Splice] = []
    for at, delete, inserted in after:
        moved.append((at, delete, inserting.pop(0) if inserted else ""))
    assert not inserting, "no insertion of others is lost"
    return carried, moved


def _shapes(splices: list[Splice]) -> list[Shape]:
    return [(at, delete, len(insert)) for at, delete, insert in splices]


def _split_around(own: list[Splice], splices: list[Splice]) -> tuple[list[Splice], list[Splice]] | None:
    """Split a change into the splices before and after the local edit; None if the edit is not found."""
    if len(splices) > SEARCHED_MAX:
        return None
    for start in range(len(splices) + 1):
        carried, _ = carry(own, splices[:start])
        if splices[start : start + len(carried)] == carried:
            return splices[:start], splices[start + len(carried) :]
    return None
