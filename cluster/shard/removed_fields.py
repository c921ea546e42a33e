"""Determines which of the fields that a deployment would remove still hold values in a space's documents.

The search reads many checkpoints, so only a shard's leader runs it, and only when new code removes fields.

Invariant: the result includes every field that holds a value, or that a pending upgrade of some document may fill. A field
that cannot be checked quickly counts as holding one.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from cluster.documents.deploy.checks.filled_fields import fields_filled, unqualified
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.state import Record
from cluster.documents.state.values.record import record_type_of
from cluster.errors import CodeMissing
from cluster.ids import DocumentId
from cluster.shard.model.code.deployments import Deployment, Plan, Space
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.document import decode_record
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.snapshot import Piece
from cluster.shard.storage.keys import checkpoint_name, document_of

LOOKED_AT_MAX: Final = 10_000
"""The maximum number of documents to search. After that, all remaining fields count as holding values."""
PIECE_BYTES: Final = 64 * 1024
"""The number of checkpoint bytes to search without yielding."""
_NOTHING: Final = object()
_NEW_CODE: Final = b""
"""A placeholder for the hash of the code that is being deployed."""


class FieldValueScan:
    """An incremental search of one shard for documents in which certain fields hold non-default values.

    Call `take` until `complete`, and then `check_upgrade` while `has_upgrades`.

    wanted: the names of the fields. A field of a `Record` type is written as `Bid.cents`.
    found: the wanted fields that hold a non-default value.
    after: the name of the last checkpoint that was examined.
    complete: whether the search of the checkpoints has finished.
    """

    def __init__(self, space: Space, wanted: frozenset[str], plan: Plan, programs: ProgramCache) -> None:
        self._programs = programs
        self.found: frozenset[str] = frozenset()
        self.complete = not wanted
        self._space = space.name
        # On its way to the new code, a document also passes the deployments whose plans excluded it.
        self._timeline = replace(space, timeline=(*space.walked, Deployment(_NEW_CODE, space.version_max + 1, "", 0)))
        self._served = space.served_codes
        self._followed: set[bytes] = set()
        self._upgrades: set[tuple[bytes, bytes]] = set()
        """The pending upgrades that are still unchecked, as the old and the new code hash."""
        self._wanted = wanted
        self._plan = plan
        self.after = checkpoint_name(DocumentId(space.name, ""))
        self._looked_at = 0
        self._defaults: dict[bytes, dict[str, Any]] = {}

    def take(self, cache: DocumentCache, pieces: list[Piece]) -> None:
        """Examine the checkpoints that follow `after`. An empty list ends the search. Raises StorageDamaged."""
        for name, body in pieces:
            document = document_of(name)
            if document.space != self._space:
                self.complete = True
                return
            if self._plan.includes(self._space, document.key):
                self._look(cache, document, body)
            if self.complete:
                return
        self.complete = not pieces
        self.after = pieces[-1][0] if pieces else self.after

    @property
    def has_upgrades(self) -> bool:
        """Whether an unchecked upgrade could add to `found`."""
        return bool(self._upgrades) and self.found != self._wanted

    def check_upgrade(self) -> None:
        """Add the fields that one pending upgrade may fill. Raises like `ProgramCache.get`, and can then be retried."""
        old, new = min(self._upgrades)
        filled = fields_filled(self._programs.get(old), self._programs.get(new))
        self.found |= {name for name in self._wanted if unqualified(name) in filled}
        self._upgrades.remove((old, new))

    def _note_upgrades(self, program: DocumentProgram, *, has_failed: bool) -> None:
        """Record the upgrades that a document may pass before it reaches the new code."""
        if has_failed:  # a retry skips to the newest code
            self._upgrades |= {(program.code_hash, code) for code in self._served if code != program.code_hash}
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

    def _look(self, cache: DocumentCache, document: DocumentId, body: bytes) -> None:
        self._looked_at += 1
        live = cache.peek(document.space, document.key)
        try:
            if live is not None:
                program, instance, failed = live.program, live.instance, live.upgrade_failed
            else:
                record = decode_record(body)
                if not record.alive:
                    return
                program, failed = self._programs.get(record.code_hash), record.upgrade_failed
                instance = None if record.pack else program.load(document, record.state)
        except CodeMissing:
            self._give_up()
            return
        if live is not None and instance is None:
            return  # the document was deleted
        if isinstance(instance, DocumentInstance) and isinstance(program, DocumentProgram):
            self.found |= self._held(program, document, instance.state())
            self._note_upgrades(program, has_failed=bool(failed))
            self.complete = self.found == self._wanted
        else:
            self._give_up()  # the document is cold
        if self._looked_at == LOOKED_AT_MAX:
            self._give_up()

    def _give_up(self) -> None:
        self.found, self.complete = self._wanted, True

    def _held(self, program: DocumentProgram, document: DocumentId, state: dict[str, Any]) -> set[str]:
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
