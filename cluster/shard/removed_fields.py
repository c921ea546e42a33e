"""Determines which of the fields that a deployment would remove still hold values in a space's documents.

The search reads many checkpoints, so only a shard's leader runs it, and only when new code removes fields.

Invariant: the result includes every field that holds a value, or that a pending upgrade of some document may fill.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from cluster.documents.deploy.checks.filled_fields import fields_filled, strip_class_name
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.state import Record
from cluster.documents.state.conversion import moved_fields
from cluster.documents.state.values.record import record_type_of
from cluster.errors import Unavailable
from cluster.ids import DocumentId
from cluster.shard.model.code.deployments import Deployment, Plan, Space
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.code.routes import route_back
from cluster.shard.model.document import decode_record
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.space_scan import SpaceScan

_NOTHING: Final = object()
_NEW_CODE: Final = b""
"""A placeholder for the hash of the code that is being deployed."""


class FieldValueScan(SpaceScan):
    """An incremental search of one shard for documents in which certain fields hold non-default values.

    After `advance`, call `check_upgrade` while `has_upgrades`. `advance` raises like `ProgramCache.get`, or Unavailable at a
    cold document.

    wanted: the names of the fields. A field of a `Record` type is written as `Bid.cents`.
    """

    # Loading a document and converting it to JSON costs far more than reading it.
    row_cost = 8 * 1024
    byte_cost = 8

    def __init__(self, space: Space, wanted: frozenset[str], plan: Plan, programs: ProgramCache, after: str = "") -> None:
        super().__init__(space.name, wanted, after)
        self._programs = programs
        # On its way to the new code, a document also passes the deployments whose plans excluded it.
        self._timeline = replace(space, timeline=(*space.all_deployments, Deployment(_NEW_CODE, space.version_max + 1, "", 0)))
        self._served = space.served_codes
        self._followed: set[bytes] = set()
        self._upgrades: set[tuple[bytes, bytes]] = set()
        """The pending upgrades that are still unchecked, as the old and the new code hash."""
        self._plan = plan
        self._defaults: dict[bytes, dict[str, Any]] = {}

    @property
    def has_upgrades(self) -> bool:
        """Whether an unchecked upgrade could add to `found`."""
        return bool(self._upgrades) and self.found != self._wanted

    def check_upgrade(self) -> None:
        """Add the fields that one pending upgrade may fill. Raises like `ProgramCache.get`, and can then be retried."""
        old, new = min(self._upgrades)
        filled = fields_filled(self._programs.get(old), self._programs.get(new))
        if (route := route_back(self._timeline, "", old, new)) is not None:
            filled |= {strip_class_name(name) for name, source in moved_fields(self._programs.renames(route)) if source}
        self.found |= {name for name in self._wanted if strip_class_name(name) in filled}
        self._upgrades.remove((old, new))

    def _note_upgrades(self, program: DocumentProgram, *, has_failed: bool) -> None:
        """Record the upgrades that a document may pass before it reaches the new code."""
        if has_failed:  # a retry skips deployments
            later = self._timeline.codes_after(program.code_hash, None) if self._timeline.lists(program.code_hash) else []
            shortcuts = {*self._served, *later} - {program.code_hash, _NEW_CODE}
            self._upgrades |= {(program.code_hash, code) for code in shortcuts}
        pending = [program.code_hash]
        while pending:
            code = pending.pop()
            if code in self._followed:
                continue
            self._followed.add(code)
            following = self._timeline.next_code("", code)
            targets = self._timeline.entry_points("", program.declaration.version, 0) if following is None else [following]
            for target in set(targets) - {_NEW_CODE}:
                self._upgrades.add((code, target))
                pending.append(target)

    def _examine(self, cache: DocumentCache, document: DocumentId, body: bytes) -> frozenset[str]:
        if not self._plan.includes(*document):
            return frozenset()

        if (live := cache.peek(*document)) is not None:
            if live.instance is None:
                return frozenset()  # the document was deleted
            program = live.program
            failed = live.upgrade_failed
            instance = live.instance
        else:
            record = decode_record(body)
            if not record.alive:
                return frozenset()
            if record.pack:
                raise Unavailable("some documents are in cold storage")
            program = self._programs.get(record.code_hash)
            failed = record.upgrade_failed
            instance = program.load(document, record.state)
        if not isinstance(instance, DocumentInstance) or not isinstance(program, DocumentProgram):
            raise Unavailable("some documents run code that declares no fields")

        self._note_upgrades(program, has_failed=bool(failed))
        return frozenset(self._held_fields(program, document, instance.state()))

    def _held_fields(self, program: DocumentProgram, document: DocumentId, state: dict[str, Any]) -> set[str]:
        defaults = self._defaults.get(program.code_hash)
        if defaults is None:
            defaults = self._defaults[program.code_hash] = self._defaults_of(program, document)
        held = set()
        for name in self._wanted - self.found:
            record, _, member = name.rpartition(".")
            value = defaults.get(name, _NOTHING)
            if holds(state, member, value) if record else state.get(member, value) != value:
                held.add(name)
        return held

    def _defaults_of(self, program: DocumentProgram, document: DocumentId) -> dict[str, Any]:
        """Return the default of each wanted field that has one, as JSON."""
        found = program.new(document).state()
        classes = program.classes
        for name in self._wanted:
            record, _, member = name.rpartition(".")
            cls = classes.get(record)
            if cls is not None and issubclass(cls, Record):
                kind = record_type_of(cls)
                if member in kind.defaults:
                    found[name] = kind.fields[member].to_json(kind.default_of(member))
        return found


def holds(value: Any, member: str, default: Any) -> bool:
    """Whether any object nested in this JSON value has `member` set to something other than the default."""
    pending = [value]
    while pending:
        one = pending.pop()
        if isinstance(one, dict):
            if one.get(member, default) != default:
                return True
            pending += one.values()
        elif isinstance(one, list):
            pending += one
    return False
