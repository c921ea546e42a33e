"""The model of a space: which values each document may have, according to what the tools have said.

The model does not predict when a document is upgraded. It keeps the set of values that each slot may have, and reading the
document narrows the set to one.

Invariant: a slot loses its value only if a tool has named its field since the document was last read, and no value moves to
another field, except from a removed field to one that has had its name. `restore-fields` revives no cleared value.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field

from cluster.ids import Position
from tests.operations.schemas import Field, Slot, Version

EMPTY = ""


@dataclass(frozen=True)
class State:
    """The values that a document had at a position.

    deployments: the number of deployments and rollbacks until then.
    """

    position: Position
    version: Version
    values: dict[Slot, str]
    deployments: int


@dataclass
class Document:
    """The model of one key.

    states: every state that was seen, oldest first.
    allowed: the values that each slot may have at the next read. A slot without an entry is empty.
    owed: the dropped values that `restore-fields` must recover.
    """

    key: str
    exists: bool = False
    states: list[State] = field(default_factory=list)
    allowed: dict[Slot, set[str]] = field(default_factory=dict)
    owed: dict[Slot, str] = field(default_factory=dict)
    _held: dict[Slot, str] = field(default_factory=dict)
    _cleared: dict[Slot, int] = field(default_factory=dict)
    """For each slot that a client has cleared, the number of states until then."""
    _narrowed: set[Slot] = field(default_factory=set)
    """The slots whose last value a rollback may have dropped from a wide field. Only a wide field can take it back."""

    def create(self, copied: State | None = None) -> None:
        self.exists = True
        self.owed = {}
        self._narrowed = set()
        self._held = {} if copied is None else copied.values
        self.allowed = {slot: {value} for slot, value in self._held.items()}

    def write(self, slot: Slot, value: str) -> None:
        self.allowed[slot] = {value}
        self.owed.pop(slot, None)
        if value == EMPTY:
            self._held = self._held | {slot: EMPTY}
            self._cleared[slot] = len(self.states)

    def may_lose(self, fields: Collection[Field]) -> None:
        for slot, values in self.allowed.items():
            if slot[0] in fields:
                values.add(EMPTY)

    def narrow(self, fields: Collection[Field]) -> None:
        """Note that a rollback has taken the wide type from these fields."""
        self._narrowed |= {slot for slot, value in self._held.items() if slot[0] in fields and value != EMPTY}

    def restore(self, state: State, version: Version, interrupted: Collection[Field]) -> None:
        """Give the document the values of an earlier state, under the code `version`.

        interrupted: the fields that some version since that state has lacked. Only their names connect them to
        the current fields, so their values may or may not return.
        """
        for slot in version.slots:
            if slot in state.values and slot[0] not in interrupted:
                self.allowed[slot] = {state.values[slot]}
                continue
            # A new field of the document keeps its value, whereas records are replaced as a whole.
            as_new = {EMPTY} if slot[1] else self.allowed.get(slot, {EMPTY})
            by_name = {value for old, value in state.values.items() if old[0] in interrupted and _are_namesakes(old, slot)}
            self.allowed[slot] = as_new | by_name
        self.owed = {}
        self._held = {}

    def restore_fields(self, version: Version, skipped: Collection[Field]) -> None:
        """Recover the values that are owed. Any other empty slot may get an old value of a field that had one of its names."""
        for slot in version.slots:
            fits = slot not in self._narrowed or slot[0] in version.wide
            if slot in self.owed and fits and slot[0] not in skipped:
                self.allowed[slot] = {self.owed.pop(slot)}
            elif EMPTY in (allowed := self.allowed.setdefault(slot, {EMPTY})):
                allowed |= self._revivable(slot)

    def _revivable(self, slot: Slot) -> set[str]:
        """Return the old values of a slot's namesakes, except its own from before it was cleared."""
        # The tools cannot tell that a recovered field is the removed one, so clearing it leaves the older values recoverable.
        first = 0 if slot[0].is_recovered else self._cleared.get(slot, 0)
        return {
            value
            for number, state in enumerate(self.states)
            for old, value in state.values.items()
            if _are_namesakes(old, slot) and (old != slot or number >= first)
        }

    def see(self, state: State) -> None:
        """Check the result of a read."""
        for slot in self.allowed | state.values:
            value, allowed = state.values.get(slot, EMPTY), self.allowed.get(slot, {EMPTY})
            where = f"{self.key}: {state.version.names.get(slot[0], slot[0].names)} {slot[1]}"
            assert value != EMPTY or EMPTY in allowed, f"{where} has lost the value {allowed}"
            assert value in allowed, f"{where} has the value {value!r} instead of {allowed}"
            if value != EMPTY:
                self.owed.pop(slot, None)
                self._narrowed.discard(slot)
            elif self._held.get(slot, EMPTY) != EMPTY:
                self.owed[slot] = self._held[slot]
        self._held = state.values
        self.allowed = {slot: {value} for slot, value in state.values.items()}
        self.states.append(state)


def _are_namesakes(one: Slot, other: Slot) -> bool:
    return one[1] == other[1] and bool(one[0].names & other[0].names)
