"""Exports a document's history and code from a node that has a replica, for `cluster.replay` to replay."""

from __future__ import annotations

import contextlib
import functools
import json
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final

from cluster.documents.handlers.outbox import MADE_ID, decode_conclusion, decode_delivery
from cluster.documents.runtime import ABSENT, LOST, Code
from cluster.errors import ClusterError, HistoryTrimmed, OutcomeUnknown, Unavailable, UnknownDocument
from cluster.ids import DocumentId
from cluster.overview.calls import Place, ask_one
from cluster.overview.gateways import gateways
from cluster.overview.next_steps import Unreached
from cluster.replay.audit import BY_HAND, reason_of
from cluster.replay.file import CODE_BRINGING, abort_of_row, command_row, export_of
from cluster.shard.model.document import DocumentCheckpoint, decode_record
from cluster.shard.model.epochs import EPOCHS_SKIPPED
from cluster.v1 import admin_pb2

PAGE: Final = 50
"""The default number of commands per response. This many always fit, even if each one carries an image."""
PAGE_MAX: Final = 500
"""The page size after a page of small commands, so that a long history needs few calls."""
SMALL_PAGE_BYTES: Final = 1 << 20
CALL_TIMEOUT_S: Final = 5.0


async def holders_of(addresses: Sequence[Place], target: DocumentId) -> tuple[dict[str, Place], list[str]]:
    """Return the route to each node, and the nodes that have a replica of the document, leader first."""
    places = await gateways(addresses)
    return places, await _holders_among(places, target)


async def _holders_among(places: Mapping[str, Place], target: DocumentId) -> list[str]:
    where = await ask_one(next(iter(places.values())), "Where", document={"space": target.space, "key": target.key})
    names = dict.fromkeys([where.shard.leader, *(replica.node_id for replica in where.shard.replicas)])
    return [name for name in names if name in places]


Ask = Callable[..., Awaitable[Any]]
"""Calls an AdminService method on one node, given the method's name and the request's fields."""


async def holder_of(addresses: Sequence[Place], target: DocumentId) -> Ask:
    """Return a caller for a node that has a replica of the document, preferably the leader. Only replicas have its history."""
    return await holder_among(await gateways(addresses), target)


async def holder_among(places: Mapping[str, Place], target: DocumentId) -> Ask:
    """Like `holder_of`, for a caller that already has the routes to all nodes."""
    holders = await _holders_among(places, target)
    for node in holders:
        with contextlib.suppress(Unavailable, OutcomeUnknown):
            await ask_one(places[node], "GetStatus")
            return functools.partial(ask_one, places[node], timeout_s=CALL_TIMEOUT_S)
    raise Unreached(f"no node with a replica of {target} responded; tried {', '.join(holders)}", "moot status")


async def current_record(ask: Ask, target: DocumentId) -> DocumentCheckpoint:
    """Fetch the current record of a document. Raises UnknownDocument, also if the document was deleted."""
    found = await ask("InspectDocument", document={"space": target.space, "key": target.key}, with_record=True)
    record = decode_record(found.record)
    if not record.alive:
        raise UnknownDocument(f"{target} does not exist")
    return record


async def read_history(
    ask: Ask, target: DocumentId, epoch: int, first: int, limit: int, *, archived: bool = False
) -> tuple[list[Any], Any]:
    """Read the commands of one epoch, starting at index `first` (0 for the earliest). Returns them and the first response.

    archived: whether to include commands that exist only in the archive.
    """
    commands: list[Any] = []
    answered = None
    page, longest = PAGE, PAGE_MAX
    while True:
        wanted = min(page, limit - len(commands)) if limit else page
        try:
            answer = await ask(
                "ReadHistory",
                document={"space": target.space, "key": target.key},
                epoch=epoch,
                from_index=first + len(commands) if first else 0,
                limit=wanted,
                archived=archived,
            )
        except ClusterError:
            if wanted <= PAGE:
                raise
            page = longest = PAGE  # the next commands may be too large for one response
            continue
        page = longest if answer.ByteSize() < SMALL_PAGE_BYTES else PAGE
        commands += answer.commands
        answered = answered or answer
        first = first or answer.earliest_index
        is_last = len(answer.commands) < wanted
        if is_last and archived and answer.commands:  # a short page need not be the last one
            is_last = _reached(answered.position, commands[-1].position)
        if is_last or (limit and len(commands) >= limit):
            return commands, answered


async def read_end(ask: Ask, target: DocumentId, epoch: int, count: int) -> tuple[list[Any], Any]:
    """Read the last commands of one epoch. Returns them and the first response."""
    _, answer = await read_history(ask, target, epoch, 0, 1)
    first = 0
    if (epoch or answer.epochs[-1]) == answer.position.epoch:  # the end of an earlier epoch is unknown
        first = max(1, answer.position.index - count + 1)
    archived = first < answer.earliest_index
    if archived:
        _, answer = await read_history(ask, target, epoch, 0, 1, archived=True)
    first = first if first > answer.earliest_index else 0
    commands, _ = await read_history(ask, target, epoch, first, 0, archived=archived)
    return commands[-count:], answer


Warn = Callable[[str], None]


def _keep_quiet(trouble: str) -> None:
    """Ignore an archive error. This is the default for callers that do not need the archive."""


async def exported_history(
    addresses: Sequence[Place], target: DocumentId, back_to: tuple[int, int] | None = None, warn: Warn = _keep_quiet
) -> dict[str, Any]:
    """Return a document's history and code in the export format. Raises UnknownDocument or ClusterError.

    back_to: the (epoch, index) that the history must reach back to, where epoch 0 means the current one. The archive is read if
    the nodes have deleted that position. None accepts whatever the nodes have.
    warn: called with the reason if the archive cannot be read.
    """
    places = await gateways(addresses)
    found = await exported_from(await holder_among(places, target), target, back_to, warn)
    if not _can_be_run(found):  # a replica that was offline may be missing the checkpoint at which its history starts
        for node in await _holders_among(places, target):
            with contextlib.suppress(Unavailable, OutcomeUnknown):
                ask = functools.partial(ask_one, places[node], timeout_s=CALL_TIMEOUT_S)
                if _can_be_run(other := await exported_from(ask, target, back_to)):
                    return other
    return found


def _can_be_run(exported: Mapping[str, Any]) -> bool:
    return exported["whole"] or "record" in exported


async def exported_from(
    ask: Ask, target: DocumentId, back_to: tuple[int, int] | None = None, warn: Warn = _keep_quiet
) -> dict[str, Any]:
    """Like `exported_history`, from a given node that has the document."""
    inspected = await ask("InspectDocument", document={"space": target.space, "key": target.key})
    if not inspected.exists:
        raise UnknownDocument(f"{target} was never created")
    commands: list[Any] = []
    whole, archived = True, False
    epochs, record, begins_at = await _beginning(ask, target, warn)
    if back_to is not None and (back_to[0] or inspected.position.epoch, back_to[1]) < begins_at:
        archived = True
        epochs, record, _ = await _beginning(ask, target, warn, archived=True)
    for epoch in epochs:
        try:
            found, _ = await read_history(ask, target, epoch, 0, 0, archived=archived)
        except HistoryTrimmed:
            commands, whole, record = [], False, b""
            continue
        if commands and not _follows(commands[-1].position.epoch, epoch) and not (found and _skips_epochs(found[0])):
            commands, whole, record = [], False, b""
        commands += found
    commands = [each for each in commands if _reached(each.position, inspected.position) and not _ended(each)]
    names = {each.code_hash for each in commands if each.kind in CODE_BRINGING}
    if record:
        begun = decode_record(record)
        commands = [each for each in commands if not _reached(each.position, begun)]
        names |= {begun.code_hash} if begun.alive else set()
    # After a purge or recovery, new documents start above epoch 1. Releases before 0.4 do not set `starts_chain`.
    whole = whole and bool(commands) and (commands[0].starts_chain or commands[0].position.epoch == 1) and begins(commands[0])
    bundles = {name: (await ask("GetBundle", code_hash=name)).bundle for name in names}
    return export_of(target, commands, bundles, inspected, whole=whole, record=record)


async def _beginning(
    ask: Ask, target: DocumentId, warn: Warn, *, archived: bool = False
) -> tuple[list[int], bytes, tuple[float, int]]:
    """Return the epochs that have commands, the checkpoint to replay them from, and the first position that can be shown.

    The checkpoint is empty unless older commands were deleted.
    """
    named = {"space": target.space, "key": target.key}
    try:
        newest = await ask("ReadHistory", document=named, limit=1, archived=archived)
        oldest = await ask("ReadHistory", document=named, limit=1, epoch=newest.epochs[0], with_record=True, archived=archived)
    except HistoryTrimmed:
        return [], b"", (math.inf, 0)
    if oldest.archive_trouble:
        warn(oldest.archive_trouble)
    begun = decode_record(oldest.record) if oldest.record else oldest.commands[0].position
    can_run = oldest.record or begins(oldest.commands[0])
    return list(oldest.epochs), oldest.record, (begun.epoch, begun.index) if can_run else (math.inf, 0)


def _follows(before: int, epoch: int) -> bool:
    """Return whether two epochs are consecutive. A shard recovery skips many epoch numbers."""
    return epoch == before + 1 or epoch // EPOCHS_SKIPPED > before // EPOCHS_SKIPPED


def _skips_epochs(command: Any) -> bool:
    """Return whether a command may skip epochs that only other replicas had: a heal, or an isolated or aborted command."""
    is_aborted = abort_of_row(command_row(command)) is not None
    return bool(command.kind == admin_pb2.COMMAND_KIND_HEAL or command.code == "POISONED" or is_aborted)


def begins(command: Any) -> bool:
    """Return whether a command can be a document's first. A fork or import starts at the index at which it was taken."""
    return bool(command.position.index == 1 or command.kind in (admin_pb2.COMMAND_KIND_FORK, admin_pb2.COMMAND_KIND_IMPORT))


def _ended(command: Any) -> bool:
    """Return whether a command erased the document, so that later commands belong to a new one."""
    return command.kind == admin_pb2.COMMAND_KIND_ERASE and not json.loads(command.payload).get("history")


def _reached(position: Any, end: Any) -> bool:
    return (position.epoch, position.index) <= (end.epoch, end.index)


def what_of(row: dict[str, Any]) -> str:
    """Summarize a command of a history for a table cell."""
    kind: str = row["kind"]
    if kind == "send":
        return f"{row['channel']} {row['payload']}"
    if kind == "alarm":
        id: str = json.loads(row["payload"])["alarm"]
        return f"alarm set at {id.removeprefix(MADE_ID).partition('.')[0]}" if id.startswith(MADE_ID) else f"alarm {id}"
    if kind == "answer":
        return f"answer {row['payload']}"
    if kind == "deliver":
        item = decode_delivery(row["payload"].encode())
        return f"{item.channel} {bytes(item.payload).decode()}" if item.channel else "a message was cancelled"
    if kind == "sent":
        sent = decode_conclusion(row["payload"].encode())
        ended = {ABSENT: "no such document", LOST: "unknown"}.get(sent.code) or Code(sent.code).name
        return f"sent at {sent.item[1]}: {ended}"
    return f"{kind}: {reason_of(row)}" if kind in BY_HAND else kind
