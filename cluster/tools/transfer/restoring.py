"""Writes whole states into documents. Every command that copies a document or puts one back uses `Restorer`.

Invariant: a dry run makes the same calls as a real run, and differs only in that the shard's leader does not log the command.
"""

from __future__ import annotations

import asyncio
import json
import os
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from functools import partial
from typing import Any, Final, Literal, NamedTuple

import msgspec

from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.copied_state import NO_STATE, alarms_in, alarms_lacked, check_alarms, disarm, work_lacked
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.execution.repairs import RepairOrder, WholeState
from cluster.documents.execution.unattended import ALARM
from cluster.documents.runtime import REPAIR_CHANNEL, UPGRADE_CHANNEL, Invocation
from cluster.documents.seeds import SEED_BYTES
from cluster.documents.state.blob_store import files_of
from cluster.documents.state.patches.patch import Patch
from cluster.documents.state.values.blob import UPLOAD_DIGITS
from cluster.errors import (
    Applied,
    ConsentRequired,
    DocumentDeleted,
    DocumentFrozen,
    FileGone,
    PermissionDenied,
    PositionMoved,
    RejectedError,
    UnknownDocument,
    UploadLost,
)
from cluster.foundation.consent import Plan, read_plan
from cluster.foundation.session.identity import IDENTITY_BYTES
from cluster.ids import DocumentId, Position, Principal
from cluster.shard.model.entries import UPGRADER
from cluster.shard.model.failed_commands import NO_FAILURES, FailedCommands, decode_failures
from cluster.shard.storage.files import PART_BYTES, part_count
from cluster.tools.admin.converted_state import convert_state
from cluster.tools.admin.versions import Versions
from cluster.tools.transfer.calls import Admin, Backoff, Consents, insist, refusal_of
from cluster.tools.transfer.overdue_alarms import run_overdue

AT_ONCE: Final = 8
"""The number of documents written concurrently. It is low to leave capacity for the cluster's clients."""
_PREVIEWER: Final = Principal("preview", "moot")

Outcome = Literal["restored", "created", "unchanged", "skipped", "failed"]


class Snapshot(NamedTuple):
    """The state that a document had at one position.

    origin: the cluster that has the state's code and files, unless that is the cluster that is written to.
    seen_by: the principal to whose view the state is limited, if any.
    failed: the document's failed commands, unless the state comes from its history.
    omitted: describes the pending work that was removed from the state.
    advanced: the number of overdue alarms that have run on the state since `position`.
    """

    source: DocumentId
    position: Position
    code_hash: bytes
    state: bytes
    origin: Admin | None = None
    seen_by: str = ""
    failed: FailedCommands = NO_FAILURES
    omitted: frozenset[str] = frozenset()
    advanced: int = 0


class Result(NamedTuple):
    """What happened to one document, or would happen in a real run.

    position: the position of the command. If none was logged, the document's current position, if it has one.
    patch: the fields that were replaced, with their new values.
    cause: why the document was skipped or has failed.
    alarms_left: how many alarms of the snapshot the document does not have.
    failures_left: how many failed commands of the snapshot a new document does not have.
    changes_alarms: whether other alarms replace those of an existing document.
    """

    outcome: Outcome
    position: Position | None = None
    patch: Patch = []  # noqa: RUF012 - never modified
    cause: str = ""
    alarms_left: int = 0
    failures_left: int = 0
    changes_alarms: bool = False


async def current_snapshot(admin: Admin, document: DocumentId) -> Snapshot:
    """Read the current state of a document. Raises UnknownDocument, or DocumentFrozen if it has no definite state."""
    found = (await insist(admin, "ExportDocuments", space=document.space, key=document.key)).documents
    if not found:
        raise UnknownDocument(f"{document} does not exist")
    if found[0].problem:
        raise DocumentFrozen(f"cannot read {document}: {found[0].problem}")
    return Snapshot(
        document, _position(found[0]), found[0].code_hash, found[0].state, failed=decode_failures(found[0].failures)
    )


@dataclass(slots=True)
class Restorer:
    """Writes snapshots into the documents of one cluster. Its methods raise ClusterError.

    reason: recorded in the history of each existing document that changes.
    thaw: whether to unfreeze the documents too.
    with_alarms: whether the snapshots' alarms replace those of the documents.
    without_alarms: whether to leave all pending work behind, although it may end someone's access.
    consents: has the consent for each document. If that is missing, it receives the plan, and ConsentRequired is raised.
    """

    admin: Admin
    reason: str = ""
    thaw: bool = False
    dry_run: bool = False
    entropy: Callable[[int], bytes] = os.urandom
    with_alarms: bool = False
    without_alarms: bool = False
    consents: Consents = field(default_factory=Consents)
    wall_s: Callable[[], float] = time.time
    _programs: dict[bytes, DocumentProgram] = field(default_factory=dict)
    _versions: dict[tuple[str, bytes], Versions] = field(default_factory=dict)

    async def create(self, target: DocumentId, snapshot: Snapshot) -> Result:
        """Create a document with the state of a snapshot. Raises DocumentExists."""
        left = self._alarms_left(snapshot, NO_STATE)
        snapshot = await self._settle_alarms(target, _with_alarms_only(snapshot, NO_STATE))
        reached = Position(snapshot.position.epoch, snapshot.position.index + snapshot.advanced)
        fork = {"position": asdict(reached), "taken_at": asdict(snapshot.position), "seen_by": snapshot.seen_by}
        position = await self._write(target, snapshot, dry_run=self.dry_run, create=True, **fork)
        return Result("created", position, alarms_left=left, failures_left=snapshot.failed.count)

    async def replace(self, target: DocumentId, snapshot: Snapshot, expected: Position | None = None) -> Result:
        """Give an existing document the fields of a snapshot. Raises UnknownDocument or DocumentDeleted."""
        backoff = Backoff()
        while True:
            current = await current_snapshot(self.admin, target)
            if expected not in (None, current.position):
                raise PositionMoved(f"{target} is at {current.position}, not at {expected}", current=current.position)
            try:
                return await self._replace(current, snapshot, expected)
            except PositionMoved as error:  # without `expected`, the document has been upgraded
                if error.applied is not Applied.NO:
                    raise
                await backoff.wait(error)

    async def put_back(self, target: DocumentId, snapshot: Snapshot) -> Result:
        """Give a document the fields of a snapshot, and create it if it does not exist."""
        try:
            return await self.replace(target, snapshot)
        except (UnknownDocument, DocumentDeleted):
            return await self.create(target, snapshot)

    async def put_back_all(
        self,
        documents: Sequence[DocumentId],
        snapshot_of: Callable[[DocumentId], Awaitable[Snapshot | Result]],
        report: Callable[[DocumentId, Result], None],
    ) -> None:
        """Put back many documents, and report each one. Only an error that is not specific to one document ends the run.

        snapshot_of: returns the state to put back, or the result if there is nothing to write.
        """
        remaining = iter(documents)

        async def work() -> None:
            for document in remaining:
                try:
                    found = await snapshot_of(document)
                    result = found if isinstance(found, Result) else await self.put_back(document, found)
                except PermissionDenied:
                    raise
                except RejectedError as error:
                    result = Result("failed", cause=error.message)
                report(document, result)

        workers = [asyncio.create_task(work()) for _ in range(AT_ONCE)]
        try:
            await asyncio.gather(*workers)
        finally:
            for worker in workers:
                worker.cancel()
            await asyncio.gather(*workers, return_exceptions=True)

    async def _replace(self, current: Snapshot, snapshot: Snapshot, expected: Position | None) -> Result:
        target = current.source
        kept = list[str]()
        program = await self._program(current)
        left = self._alarms_left(snapshot, current.state)
        snapshot = _with_alarms_only(snapshot, current.state)
        if snapshot.code_hash != current.code_hash:
            # Documents are upgraded on use, so this one may still run code that was rolled back. A dry run counts as a use.
            with suppress(FileGone):
                await self._write(target, current._replace(state=disarm(current.state)), dry_run=True, reason=self.reason)
            state, kept = await self._convert(snapshot, current)
            snapshot = snapshot._replace(code_hash=current.code_hash, state=state)
        snapshot = await self._settle_alarms(target, snapshot)
        patch = _preview(program, current, snapshot, kept)
        changes_alarms = self.with_alarms and _has_other_alarms(current, snapshot)
        if not (patch or changes_alarms or self.thaw):
            return Result("unchanged", current.position, alarms_left=left)
        order = {"reason": self.reason, "thaw": self.thaw, "expected": expected and asdict(expected)}
        position = await self._write(target, snapshot, dry_run=self.dry_run, kept_fields=kept, **order)
        return Result("restored", position or current.position, patch, alarms_left=left, changes_alarms=changes_alarms)

    def _alarms_left(self, snapshot: Snapshot, current: bytes) -> int:
        """Count the alarms of a snapshot that are neither restored nor still pending."""
        return 0 if self.with_alarms else len(alarms_lacked(snapshot.state, current))

    async def _settle_alarms(self, target: DocumentId, snapshot: Snapshot) -> Snapshot:
        """Return a snapshot with the alarms that the node should see."""
        if self.without_alarms:  # the preview must not show them either
            return snapshot._replace(state=disarm(snapshot.state), omitted=frozenset())
        if not (self.with_alarms and alarms_in(snapshot.state)):
            return snapshot

        # In the cluster, viewers would see the state before its overdue alarms fire, and those would repeat their messages.
        program = await self._program(snapshot)
        check_alarms(program, snapshot.state)
        now_ms = int(self.wall_s() * 1000)
        state, reached = run_overdue(program, target, snapshot.state, snapshot.position, now_ms, self.entropy)
        settled = snapshot._replace(state=state, advanced=reached.index - snapshot.position.index)
        return _with_alarms_only(settled, NO_STATE)

    async def _convert(self, snapshot: Snapshot, current: Snapshot) -> tuple[bytes, list[str]]:
        """Return `convert_state` from the code of a snapshot to that of the document."""
        target = current.source
        known = (target.space, current.code_hash)
        if known not in self._versions:  # new code may be deployed during a long run
            admin = partial(insist, self.admin)
            self._versions[known] = Versions(admin, await admin("GetSpace", space=target.space))

        at = current.position
        now_ms = int(self.wall_s() * 1000)
        run = Invocation(
            UPGRADE_CHANNEL, b"{}", Principal.parse(UPGRADER), now_ms, self.entropy(SEED_BYTES), at.index, at.epoch
        )
        before = await self._program(snapshot)
        after = await self._program(current)
        return await convert_state(self._versions[known], target, snapshot.state, before, after, run)

    async def _program(self, snapshot: Snapshot) -> DocumentProgram:
        if snapshot.code_hash not in self._programs:
            answer = await insist(snapshot.origin or self.admin, "GetBundle", code_hash=snapshot.code_hash)
            self._programs[snapshot.code_hash] = BundleLoader().load(answer.bundle)
        return self._programs[snapshot.code_hash]

    async def _write(self, target: DocumentId, snapshot: Snapshot, *, dry_run: bool, **order: Any) -> Position | None:
        """Send a state with its files. Returns the position of the command, or None after a dry run."""
        if snapshot.origin is not None:
            for hash, size in files_of(snapshot.state).items():
                with suppress(FileGone):  # this cluster or its archive may still have it
                    await self._copy_file(snapshot.origin, snapshot.source, target, hash, size)
        order = {"document": target._asdict(), "source": str(snapshot.source), "position": asdict(snapshot.position)} | order
        order |= {"code_hash": snapshot.code_hash, "state": snapshot.state, "omitted_work": sorted(snapshot.omitted)}
        order |= {"with_alarms": self.with_alarms, "idempotency_key": self.entropy(IDENTITY_BYTES)}
        if dry_run:
            await self._fetch_plan(target, order)
            return None

        consent = self.consents.accepted.get(str(target), "")
        try:
            return _position(await insist(self.admin, "RestoreDocument", consent=consent, **order))
        except ConsentRequired as error:
            if error.applied is not Applied.NO or not (plan := await self._fetch_plan(target, order)).effects:
                raise
        raise ConsentRequired(refusal_of(plan))

    async def _fetch_plan(self, target: DocumentId, order: dict[str, Any]) -> Plan:
        """Make a dry run, and record its plan if that needs consent."""
        plan = read_plan((await insist(self.admin, "RestoreDocument", dry_run=True, **order)).plan)
        if plan.effects:
            self.consents.wanted[str(target)] = plan
        return plan

    async def _copy_file(self, origin: Admin, source: DocumentId, target: DocumentId, hash: str, size: int) -> None:
        """Upload a file of another cluster. The upload starts over if its shard's leader changes."""
        backoff = Backoff()
        while True:
            upload = {"document": target._asdict(), "upload": self.entropy(UPLOAD_DIGITS // 2).hex(), "size": size}
            try:
                for number in range(part_count(size)):
                    chunk = await insist(origin, "ExportFile", document=source._asdict(), hash=hash, chunk=number)
                    await insist(self.admin, "ImportFile", offset=number * PART_BYTES, data=chunk.data, **upload)
                return
            except UploadLost as error:
                await backoff.wait(error)


def _position(response: Any) -> Position:
    return Position(response.position.epoch, response.position.index)


def _has_other_alarms(current: Snapshot, snapshot: Snapshot) -> bool:
    """Whether a document's alarms differ from those of a snapshot, or one has failed that the snapshot does not know of."""
    failed = [each.position[1] for each in current.failed.kept if each.call.kind == ALARM]
    if snapshot.source == current.source:
        failed = [index for index in failed if index > snapshot.position.index]
    return bool(failed) or alarms_in(snapshot.state) != alarms_in(current.state)


def _with_alarms_only(snapshot: Snapshot, current: bytes) -> Snapshot:
    """Remove the other pending work of a snapshot, and record the part that the current state lacks."""
    omitted = snapshot.omitted | work_lacked(snapshot.state, current)
    return snapshot._replace(state=disarm(snapshot.state, keep_alarms=True), omitted=omitted)


def _preview(program: DocumentProgram, current: Snapshot, snapshot: Snapshot, kept: list[str]) -> Patch:
    """Apply a restore to a local copy as a replica would, and return the changed fields. Raises InvalidPatch."""
    if snapshot.state == current.state:
        return []
    instance = program.load(current.source, current.state)
    before = instance.state()
    order = RepairOrder([], "", state=WholeState(current.code_hash.hex(), snapshot.state, tuple(kept), rewinds=True))
    payload = msgspec.json.encode(order)
    instance.repair(Invocation(REPAIR_CHANNEL, payload, _PREVIEWER, 0, bytes(SEED_BYTES), current.position.index + 1))
    return [
        {"op": "replace", "path": f"/{name}", "value": value}
        for name, value in instance.state().items()
        if not name.startswith("-") and json.dumps(value) != json.dumps(before.get(name))  # the order of members matters
    ]
