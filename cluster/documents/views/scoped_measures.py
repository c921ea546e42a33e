"""Scoped measures, which have a separate result for each scope: the document whose key an exported field holds.

The measure of one scope is an ordinary measure whose ID ends with the scope's key. Replicas store it like any other, so a query
reads the keys of that scope alone.

Invariant: no such ID is a prefix of another, or equals that of an unscoped measure.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

import msgspec

from cluster.documents.views.contributions import Contribution
from cluster.documents.views.indexes import LAST, AffectedRange, IndexQuery, Scope, decode_query, is_key, scope_key
from cluster.documents.views.measures import AggregateTotal, Fields, Group, Measure, StoredMeasures, Sum, Top
from cluster.documents.views.terms import SEPARATOR
from cluster.errors import InvalidRequest


class ScopedSum(Sum):
    """A count or sum in one scope. It is stored as a single group, because every query reads all of `StoredMeasures.sums`."""

    __slots__ = ()

    def contribute(self, key: str, value: Any, fields: Fields, to: Contribution) -> None:
        """See Group."""
        to.groups[self.id] = "", msgspec.json.encode(self.amount.of(fields))

    def read(self, stored: StoredMeasures) -> Any:
        return self.amount.read(stored.group(self.id, ""))


class ScopedMeasure(NamedTuple):
    """The definition of a scoped measure.

    id: the same in all code versions that declare it alike, with the same policy.
    name: the name by which it is queried, such as `Leaderboard.best`.
    field: the exported field with the scope's key.
    """

    id: str
    name: str
    field: str
    scope: Scope
    measure: Measure

    def within(self, key: str) -> ScopedSum | Group | Top:
        """Return the measure of one scope."""
        stored_as = self.id + (key.encode() + SEPARATOR).hex()
        if isinstance(self.measure, Sum):
            return ScopedSum(stored_as, self.measure.amount)
        return self.measure._replace(id=stored_as)

    def contribute(self, key: str, value: Any, fields: Fields, to: Contribution) -> None:
        """Add a document's share to its scope, if it names one. See Group."""
        named = value[self.field]
        if named and is_key(named):
            self.within(named).contribute(key, value, fields, to)


class ScopedTotal(AggregateTotal):
    """One measure over the documents of the scope that a query names. Implements `runtime.MergedPage`.

    The policy admits a caller to the measure alone, so the result hides the number of documents.

    asked: an `IndexQuery` as JSON. Raises InvalidRequest or TooLarge unless it names one scope and nothing else.
    reach: the changes on which the result depends. Its only row is the ID of the scope's measure.
    """

    __slots__ = ("personal", "reach", "scope")

    def __init__(self, scoped: ScopedMeasure, asked: bytes) -> None:
        query = decode_query(asked)
        key = scope_key(scoped.name, scoped.field, query.where.get(scoped.field))
        if query != IndexQuery({scoped.field: key}):
            raise InvalidRequest(f"{scoped.name} is a measure, which has no filters or pages: set only {scoped.field}")

        measure = scoped.within(key)
        super().__init__({scoped.name.partition(".")[2]: measure}, hides_count=True)
        self.personal = False
        self.scope: Scope | None = scoped.scope._replace(key=key)
        self.reach = AffectedRange((measure.id,), (measure.id,), (measure.id, LAST))

    def _count(self, stored: Sequence[StoredMeasures]) -> int:
        return 0  # the number of documents changes with other scopes


def changed_measures(old: Contribution | None, new: Contribution | None) -> list[str]:
    """Return the IDs of the groups and rankings, scoped or not, in which two contributions differ."""
    differing: set[tuple[str, object]] = set()
    for part in (old, new):
        if part:
            differing ^= {*part.groups.items(), *part.ranks.items()}
    return sorted({measure for measure, _ in differing})
