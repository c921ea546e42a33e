"""The moments at which a command copies or removes guarded values.

The later writes of the command can admit a principal that could never see such a value, so its policies also judge the state
at that moment. A moment is a number of writes, and a row is a path, so noting them copies nothing from the state. Both are
rebuilt only for a value that is handed to a principal (see earlier_state.py).

Invariant: the writes of one operation have no moment between them, because the author cannot choose their order.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from cluster.documents.guards.earlier_state import EarlierState, History, current_version
from cluster.documents.meter import METER, charge_since
from cluster.documents.state.journal import Path
from cluster.documents.state.locations import WRITTEN_SHIFT
from cluster.documents.state.node import Node
from cluster.documents.state.root import StateRoot
from cluster.documents.state.values.record import Record, record_type_of
from cluster.documents.stored_formats.rules import GUARDED_RESULTS

UNCHARGED_STEPS_MAX: Final = 1_000_000
"""The most steps that a command may use to rebuild rows in a bundle format that does not charge for them."""


class _Account:
    """The steps that one command has used for earlier values."""

    __slots__ = ("steps",)

    def __init__(self) -> None:
        self.steps = 0

    def pay(self, steps: int) -> None:
        self.steps += steps
        charge_since(GUARDED_RESULTS, steps)

    @property
    def is_spent(self) -> bool:
        return METER.semantics < GUARDED_RESULTS and self.steps > UNCHARGED_STEPS_MAX


class Moment(Struct, eq=False):
    """A point in the running command. writes: the number of writes before it."""

    root: StateRoot
    history: History
    account: _Account
    writes: int


class Taken(Struct, frozen=True):
    """When and where a command copied or removed a guarded value.

    source: the path of the row or record that the policy judges, or of the field if it judges none. A record that was not
    stored has no path, so this is a copy of it.
    """

    moment: Moment
    source: Path | Record

    @property
    def is_unchanged(self) -> bool:
        """Whether the value is known to be still in its place, where the policy shows or hides it anyway."""
        return not isinstance(self.source, Record) and not self.moment.history.has_written(self.source, self.moment.writes)

    def state(self) -> EarlierState:
        """Return the state as it was."""
        return EarlierState(self.moment.history, self.moment.writes)

    def subject(self) -> Record:
        """Return the row or record as it was, which is valid until the next write. Raises LookupError if it is unknown."""
        moment = self.moment
        if isinstance(self.source, Record):
            return self.source
        if moment.account.is_spent:
            raise LookupError(self.source)
        return moment.history.record_before(moment.root, self.source, moment.writes)

    def lasting_subject(self) -> Record:
        """Like `subject`, but later writes do not affect the result. The copy is charged like a write."""
        subject = self.subject()
        if subject is self.source:
            return subject
        self.moment.account.pay(record_type_of(type(subject)).size(subject) >> WRITTEN_SHIFT)
        return current_version(subject)


class Moments:
    """The moments of one command, oldest first."""

    __slots__ = ("_account", "_history", "_moments", "_root", "_versions")

    def __init__(self, root: StateRoot) -> None:
        self._root = root
        self._account = _Account()
        self._history = History(root._specs, root._journal.writes_since, self._account.pay)
        self._moments: list[Moment] = []
        self._versions: dict[int, tuple[Record, Record]] = {}
        """By id, the records that have lost a part while they were not stored, each with a copy from before the first."""

    def after(self, writes: int) -> Moment:
        """Return a moment after this many writes, which `backdate` does not move."""
        return Moment(self._root, self._history, self._account, writes)

    def taken_now(self, field: str, subject: Record | None) -> Taken:
        """Return the record of a value that is being taken from a field, or from a row or record in it."""
        writes = self._root._journal.writes_made
        if not self._moments or self._moments[-1].writes != writes:
            self._moments.append(self.after(writes))
        moment = self._moments[-1]

        if subject is None:
            return Taken(moment, (field,))
        if (path := _path_of(subject)) is not None:
            return Taken(moment, path)
        if id(subject) not in self._versions:  # only once, because no step pays for the copy
            self._versions[id(subject)] = subject, current_version(subject)
        return Taken(moment, self._versions[id(subject)][1])

    def backdate(self, start: int) -> None:
        """Treat the writes since `start` as one operation, by moving the moments among them to its beginning."""
        for moment in reversed(self._moments):
            if moment.writes <= start:
                return
            moment.writes = start


def _path_of(node: Node) -> Path | None:
    """Return the path of a node, or None if it is not stored."""
    steps: list[str | int] = []
    while (parent := node._parent) is not None:
        step = parent._locate(node, node._slot)
        if step is None:
            return None
        steps.append(step)
        node = parent
    return tuple(reversed(steps)) if node._moot_is_root else None
