"""Checks listings of the documents in a space.

Every document that is known to exist is listed exactly once, in key order within its shard. A listed position is committed, and
is no older than the position that was known when the listing began.

Each page is read separately, so a document that is created or deleted during the listing may or may not appear.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.history import Call, Name, Revision
from chaos.checkers.violation import Violation
from cluster.foundation.session.operations import Kind

if TYPE_CHECKING:
    from chaos.sim.world import World


class Row(msgspec.Struct):
    """One document in a listing: its key and position."""

    key: str
    epoch: int
    index: int


class Page(msgspec.Struct):
    """One page of a listing response, with the token for the next page."""

    documents: list[Row]
    next_page_token: str


decode_page = msgspec.json.Decoder(Page).decode


class Listings:
    """A checker that verifies that a listing contains every existing document once, in order and at an up-to-date position."""

    def __init__(self, world: World) -> None:
        self._world = world

    def began(self, space: str) -> dict[Name, Revision]:
        """Return the documents that a listing must contain if it begins now, each with its lowest valid position.

        These are the documents that were created and that no client has tried to delete.
        """
        history = self._world.history
        created = {call.name for call in history.calls if call.kind is Kind.CREATE and call.ok}
        doubtful = {call.name for call in history.calls if call.kind is Kind.DELETE}
        return {name: place for name, place in history.observed.items() if name[0] == space and name in created - doubtful}

    def ended(self, call: Call, known: dict[Name, Revision], rows: Sequence[Row], pages: Sequence[int]) -> None:
        """Check a completed listing. known: the result of `began`. pages: the number of rows on each page."""
        space = call.name[0]
        shown = {(space, row.key): (row.epoch, row.index) for row in rows}
        if len(shown) < len(rows):
            raise Violation(
                "listings", f"{call.client} received a listing with a duplicate document: {[row.key for row in rows]}"
            )
        start = 0
        for length in pages:
            keys = [row.key for row in rows[start : start + length]]
            if keys != sorted(keys):
                raise Violation("listings", f"{call.client} received a listing with keys out of order: {keys}")
            start += length
        doubtful = {other.name for other in self._world.history.calls if other.kind is Kind.DELETE}
        for name, floor in known.items():
            if name not in shown and name not in doubtful:
                raise Violation(
                    "listings",
                    f"{'/'.join(name)} existed at {floor} before the listing of {call.client} began, but is missing from it",
                )
            if name in shown and shown[name] < floor:
                raise Violation(
                    "listings", f"stale listing: {'/'.join(name)} was at {floor}, but is listed at {shown[name]}: {call}"
                )
        for name, place in shown.items():
            self._world.answers.reached(name, place, call)
