"""The history of one document with its code, read from a node that has it. `cluster.replay` runs it again."""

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
from cluster.shard.model.document import decode_record
from cluster.shard.model.epochs import EPOCHS_SKIPPED
from cluster.v1 import admin_pb2

PAGE: Final = 50
"""Commands of one answer. So many fit into it however large they are, as when each brings a picture."""
PAGE_MAX: Final = 500
"""The same after a page with small commands, so that a long history takes few calls."""
SMALL_PAGE_BYTES: Final = 1 << 20
CALL_TIMEOUT_S: Final = 5.0


async def holders_of(addresses: Sequence[Place], target: DocumentId) -> tuple[dict[str, Place], list[str]]:
    """How to reach each node, and which of them have a replica of the document, the leader first."""
    places = await gateways(addresses)
    return places, await _holders_among(places, target)


async def _holders_among(places: Mapping[str, Place], target: DocumentId) -> list[str]:
    where = await ask_one(next(iter(places.values())), "Where", document={"space": target.space, "key": target.key})
    names = dict.fromkeys([where.shard.leader, *(replica.node_id for replica in where.shard.replicas)])
    return [name for name in names if name in places]


Ask = Callable[..., Awaitable[Any]]
"""Calls a method of AdminService at one node: its name, and the fields of the request."""


async def holder_of(addresses: Sequence[Place], target: DocumentId) -> Ask:
    """A node with a replica of the document: the leader if it answers. Other nodes have no history of it."""
    return await holder_among(await gateways(addresses), target)


async def holder_among(places: Mapping[str, Place], target: DocumentId) -> Ask:
    """The same for a caller that knows how to reach each node."""
    holders = await _holders_among(places, target)
    for node in holders:
        with contextlib.suppress(Unavailable, OutcomeUnknown):
            await ask_one(places[node], "GetStatus")
            return functools.partial(ask_one, places[node], timeout_s=CALL_TIMEOUT_S)
    raise Unreached(f"no node with a replica of {target} answers: {', '.join(holders)}", "moot status")


async def read_history(
    ask: Ask, target: DocumentId, epoch: int, first: int, limit: int, *, archived: bool = False
) -> tuple[list[Any], Any]:
    """Read the commands of one epoch from `first` on, 0 for the earliest. Returns them and the first answer.

    archived: also those that only the archive has.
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
            page = longest = PAGE  # the next commands may be too large for one answer
            continue
        page = longest if answer.ByteSize() < SMALL_PAGE_BYTES else PAGE
        commands += answer.commands
        answered = answered or answer
        first = first or answer.earliest_index
        is_last = len(answer.commands) < wanted
        if is_last and archived and answer.commands:  # only the page may end here
            is_last = _reached(answered.position, commands[-1].position)
        if is_last or (limit and len(commands) >= limit):
            return commands, answered


async def read_end(ask: Ask, target: DocumentId, epoch: int, count: int) -> tuple[list[Any], Any]:
    """Read the last commands of one epoch. Returns them and the first answer."""
    _, answer = await read_history(ask, target, epoch, 0, 1)
    first = 0
    if (epoch or answer.epochs[-1]) == answer.position.epoch:  # where the others end is not known
        first = max(1, answer.position.index - count + 1)
    archived = first < answer.earliest_index
    if archived:
        _, answer = await read_history(ask, target, epoch, 0, 1, archived=True)
    first = first if first > answer.earliest_index else 0
    commands, _ = await read_history(ask, target, epoch, first, 0, archived=archived)
    return commands[-count:], answer


Warn = Callable[[str], None]


def _keep_quiet(trouble: str) -> None:
    """What a caller does who wants nothing of the archive."""


async def exported_history(
    addresses: Sequence[Place], target: DocumentId, back_to: tuple[int, int] | None = None, warn: Warn = _keep_quiet
) -> dict[str, Any]:
    """The history of a document with its code, in the form of an exported file. Raises UnknownDocument, ClusterError.

    back_to: a position that it has to reach: epoch, 0 for the present one, and index. If nodes have deleted that, the archive
    is read. None: what the nodes have is enough. warn: called with the reason if the archive cannot be read.
    """
    places = await gateways(addresses)
    found = await exported_from(await holder_among(places, target), target, back_to, warn)
    if not _can_be_run(found):  # a replica that was away may lack the record with which its history begins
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
    """The same, from a node that has the document."""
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
    whole = whole and bool(commands) and commands[0].position.epoch == 1 and begins(commands[0])
    bundles = {name: (await ask("GetBundle", code_hash=name)).bundle for name in names}
    return export_of(target, commands, bundles, inspected, whole=whole, record=record)


async def _beginning(
    ask: Ask, target: DocumentId, warn: Warn, *, archived: bool = False
) -> tuple[list[int], bytes, tuple[float, int]]:
    """The epochs of which there are commands, the record from which they can be run if older ones were deleted, and the first
    position that can be shown with that.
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
    """Whether no epoch is missing between these two. A recovery of the shard skips many numbers."""
    return epoch == before + 1 or epoch // EPOCHS_SKIPPED > before // EPOCHS_SKIPPED


def _skips_epochs(command: Any) -> bool:
    """Whether a command may skip epochs that only other replicas had: a heal, or one that was isolated or aborted."""
    is_aborted = abort_of_row(command_row(command)) is not None
    return bool(command.kind == admin_pb2.COMMAND_KIND_HEAL or command.code == "POISONED" or is_aborted)


def begins(command: Any) -> bool:
    """Whether a command can be the first of a document. A fork begins at the index at which it was taken."""
    return bool(command.position.index == 1 or command.kind == admin_pb2.COMMAND_KIND_FORK)


def _ended(command: Any) -> bool:
    """Whether a command erased the document, so that what follows is another one."""
    return command.kind == admin_pb2.COMMAND_KIND_ERASE and not json.loads(command.payload).get("history")


def _reached(position: Any, end: Any) -> bool:
    return (position.epoch, position.index) <= (end.epoch, end.index)


def what_of(row: dict[str, Any]) -> str:
    """What a command of a history did, for a cell of a table."""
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
        return f"{item.channel} {bytes(item.payload).decode()}" if item.channel else "a message was taken back"
    if kind == "sent":
        sent = decode_conclusion(row["payload"].encode())
        ended = {ABSENT: "no such document", LOST: "unknown"}.get(sent.code) or Code(sent.code).name
        return f"sent at {sent.item[1]}: {ended}"
    return f"{kind}: {reason_of(row)}" if kind in BY_HAND else kind
