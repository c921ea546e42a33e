"""Reads a document's history and code from the nodes that have a replica, for `cluster.replay` to replay.

Invariant: a missing command is never passed over in silence. Another replica supplies it, or the gap is reported.
"""

from __future__ import annotations

import contextlib
import functools
import json
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import dropwhile
from typing import Any, Final, Protocol, TypeVar

from cluster.documents.handlers.outbox import MADE_ID, decode_conclusion, decode_delivery
from cluster.documents.runtime import ABSENT, LOST, Code
from cluster.errors import ClusterError, HistoryGap, HistoryTrimmed, OutcomeUnknown, TooLarge, Unavailable, UnknownDocument
from cluster.ids import DocumentId, Position
from cluster.replay.audit import BY_HAND, reason_of
from cluster.replay.file import CODE_BRINGING, command_row, export_of, position_of, starts_by_restore
from cluster.replay.gaps import Gap, begins, gaps_in, replayable
from cluster.replay.verify import replay
from cluster.shard.model.document import DocumentCheckpoint, decode_record
from cluster.tools.rpc.calls import NodeRoute, ask_one
from cluster.tools.rpc.gateways import gateways
from cluster.tools.rpc.next_steps import Unreached

PAGE: Final = 50
"""The default number of commands per response. This many messages always fit, but imports and repairs can be larger."""
PAGE_MAX: Final = 500
"""The page size after a page of small commands, so that a long history needs few calls."""
SMALL_PAGE_BYTES: Final = 1 << 20
CALL_TIMEOUT_S: Final = 5.0


async def holders_of(addresses: Sequence[NodeRoute], target: DocumentId) -> tuple[dict[str, NodeRoute], list[str]]:
    """Return the route to each node, and the nodes that have a replica of the document, leader first."""
    routes = await gateways(addresses)
    return routes, await _holders_among(routes, target)


async def _holders_among(routes: Mapping[str, NodeRoute], target: DocumentId) -> list[str]:
    where = await ask_one(next(iter(routes.values())), "Where", document={"space": target.space, "key": target.key})
    names = dict.fromkeys([where.shard.leader, *(replica.node_id for replica in where.shard.replicas)])
    return [name for name in names if name in routes]


Ask = Callable[..., Awaitable[Any]]
"""Calls an AdminService method on one node, given the method's name and the request's fields."""


async def holder_of(addresses: Sequence[NodeRoute], target: DocumentId) -> Ask:
    """Return a caller for a node that has a replica of the document, preferably the leader. Only replicas have its history."""
    return await holder_among(await gateways(addresses), target)


async def holder_among(routes: Mapping[str, NodeRoute], target: DocumentId) -> Ask:
    """Like `holder_of`, for a caller that already has the routes to all nodes."""
    return _caller(routes[await _first_running(routes, await _holders_among(routes, target), target)])


def _caller(route: NodeRoute) -> Ask:
    return functools.partial(ask_one, route, timeout_s=CALL_TIMEOUT_S)


async def _first_running(routes: Mapping[str, NodeRoute], holders: Sequence[str], target: DocumentId) -> str:
    for node in holders:
        with contextlib.suppress(Unavailable, OutcomeUnknown):
            await ask_one(routes[node], "GetStatus")
            return node
    raise Unreached(f"no node with a replica of {target} responded; tried {', '.join(holders)}", "moot status")


async def current_record(ask: Ask, target: DocumentId) -> DocumentCheckpoint:
    """Fetch the current record of a document. Raises UnknownDocument, also if the document was deleted."""
    record = decode_record((await inspect_document(ask, target, with_record=True)).record)
    if not record.alive:
        raise UnknownDocument(f"{target} does not exist")
    return record


async def read_history(
    ask: Ask, target: DocumentId, epoch: int, first: int, limit: int, *, archived: bool = False, skips_gaps: bool = False
) -> tuple[list[Any], Any]:
    """Read the commands of one epoch, starting at index `first` (0 for the earliest). Returns them and the first response.

    archived: whether to include commands that exist only in the archive.
    skips_gaps: whether to continue after a gap instead of raising HistoryTrimmed. The caller must then look for gaps.
    """
    commands: list[Any] = []
    answered = None
    page = PAGE
    longest = PAGE_MAX
    while True:
        wanted = min(page, limit - len(commands)) if limit else page
        try:
            answer = await ask(
                "ReadHistory",
                document={"space": target.space, "key": target.key},
                epoch=epoch,
                from_index=first,
                limit=wanted,
                archived=archived,
            )
        except ClusterError as error:
            if skips_gaps and isinstance(error, HistoryTrimmed) and "epoch" in error.details:
                # The page has a gap. The error says only where the gap ends, so its start is found by bisection.
                if wanted == 1:
                    first = int(error.details["earliest"])
                    page = PAGE
                    longest = PAGE_MAX
                else:
                    page = longest = wanted // 2
            elif wanted > PAGE:
                page = longest = PAGE  # the next commands may be too large for one response
            elif isinstance(error, TooLarge) and wanted > 1:
                page = wanted // 2
            else:
                raise
            continue
        page = longest if answer.ByteSize() < SMALL_PAGE_BYTES else min(longest, PAGE)
        commands += answer.commands
        answered = answered or answer
        first = (first or answer.earliest_index) + len(answer.commands)
        is_last = len(answer.commands) < wanted
        if is_last and archived and answer.commands:  # a short page need not be the last one
            is_last = _is_at_or_before(answered.position, commands[-1].position)
        if is_last or (limit and len(commands) >= limit):
            return commands, answered


async def read_end(ask: Ask, target: DocumentId, epoch: int, count: int) -> tuple[list[Any], Any]:
    """Read the last commands of one epoch, skipping gaps. Returns them and the first response."""
    _, answer = await read_history(ask, target, epoch, 0, 1)
    first = 0
    if (epoch or answer.epochs[-1]) == answer.position.epoch:  # the end of an earlier epoch is unknown
        first = max(1, answer.position.index - count + 1)
    archived = first < answer.earliest_index
    if archived:
        _, answer = await read_history(ask, target, epoch, 0, 1, archived=True)
    first = first if first > answer.earliest_index else 0
    commands, _ = await read_history(ask, target, epoch, first, 0, archived=archived, skips_gaps=True)
    return commands[-count:], answer


# -- choosing a replica ----------------------------------------------------------------------------------------------


class _ReplicaHistory(Protocol):
    """What one replica has of a document's history."""

    @property
    def position(self) -> Position:
        """The document's position on that replica."""

    @property
    def shortfall(self) -> tuple[int, ...]:
        """A sort key that puts the most complete reading first. It is all zeros if no replica can have more."""


_R = TypeVar("_R", bound=_ReplicaHistory)


async def _most_complete(routes: Mapping[str, NodeRoute], target: DocumentId, read: Callable[[Ask], Awaitable[_R]]) -> _R:
    """Read from the leader, and from the other replicas too if something is missing. Replicas that lag are ignored."""
    holders = await _holders_among(routes, target)
    asked = await _first_running(routes, holders, target)
    ask = _caller(routes[asked])

    best = None
    failure = None
    try:
        best = await read(ask)
        current = best.position
    except HistoryTrimmed as error:
        failure = error
        current = _position((await inspect_document(ask, target)).position)

    for node in holders[holders.index(asked) + 1 :]:
        if best is None or any(best.shortfall):
            with contextlib.suppress(ClusterError):
                candidate = await read(_caller(routes[node]))
                if candidate.position >= current and (best is None or candidate.shortfall < best.shortfall):
                    best = candidate

    if best is None:
        assert failure is not None, "the first replica has failed"
        raise failure
    return best


async def inspect_document(ask: Ask, target: DocumentId, *, with_record: bool = False) -> Any:
    """Return a node's InspectDocument response. Raises ClusterError."""
    return await ask("InspectDocument", document={"space": target.space, "key": target.key}, with_record=with_record)


# -- listing commands ------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Listing:
    """A range of a document's commands from one replica.

    answer: the replica's first ReadHistory response.
    gaps: the commands that are missing from the range.
    """

    rows: list[dict[str, Any]]
    answer: Any
    gaps: list[Gap]

    @property
    def position(self) -> Position:
        """The document's position."""
        return _position(self.answer.position)

    @property
    def starts_at_restore(self) -> bool:
        """Whether the range starts with the restore that started its epoch."""
        is_first = bool(self.rows) and position_of(self.rows[0]).index == self.answer.earliest_index
        return is_first and starts_by_restore(self.rows[0], self.answer.epochs)

    @property
    def is_truncated(self) -> bool:
        """Whether the range starts at the replica's oldest command of the epoch, although the document had earlier ones."""
        return bool(self.rows) and position_of(self.rows[0]).index == self.answer.earliest_index and not begins(self.rows[0])

    @property
    def shortfall(self) -> tuple[int, ...]:
        """See `_ReplicaHistory`."""
        return len(self.gaps), self.answer.earliest_index if self.is_truncated else 0


async def list_commands(
    addresses: Sequence[NodeRoute], target: DocumentId, epoch: int, first: int, limit: int, last: int | None = None
) -> Listing:
    """List the commands of one epoch: the `last` ones, or else as in `read_history`. Raises ClusterError."""

    async def read(ask: Ask) -> Listing:
        if last is None:
            commands, answer = await read_history(ask, target, epoch, first, limit, archived=True, skips_gaps=True)
            start = first
            reaches_end = not limit or len(commands) < limit
        else:
            commands, answer = await read_end(ask, target, epoch, last)
            is_short = len(commands) < last and (epoch or answer.epochs[-1]) == answer.position.epoch
            start = max(answer.position.index - last + 1, answer.earliest_index) if is_short else 0
            reaches_end = True

        rows = [command_row(each) for each in commands]
        listed = epoch or max(answer.epochs, default=0)
        after = Position(listed, start - 1) if start else None

        following = next((each for each in answer.epochs if each > listed), 0)
        if reaches_end and following and rows:  # only the next epoch shows where this one ends
            next_commands, _ = await read_history(ask, target, following, 0, 1, archived=True)
            return Listing(rows, answer, gaps_in([*rows, *map(command_row, next_commands)], after))
        return Listing(
            rows, answer, gaps_in(rows, after, _position(answer.position) if reaches_end and not following else None)
        )

    return await _most_complete(await gateways(addresses), target, read)


async def list_across_restores(
    addresses: Sequence[NodeRoute], target: DocumentId, first: int, limit: int, last: int | None = None
) -> Listing:
    """Like `list_commands`, for the latest epoch together with the earlier ones from which only restores separate it."""
    rows = list[dict[str, Any]]()
    gaps = list[Gap]()
    epoch = 0
    while True:
        try:
            part = await list_commands(addresses, target, epoch, first, limit, last)
        except HistoryTrimmed:  # `first` may belong to an earlier epoch
            if not first or not (part := await list_commands(addresses, target, epoch, 0, limit)).starts_at_restore:
                raise
        rows = part.rows + rows
        gaps = part.gaps + gaps
        if not part.starts_at_restore or position_of(rows[0]).index <= first or (last is not None and len(rows) >= last):
            break
        epoch = position_of(rows[0]).epoch - 1

    shown = rows[: limit or None] if last is None else rows[-last:]
    if last is None and len(shown) < len(rows):
        gaps = [gap for gap in gaps if gap.first < position_of(shown[-1])]
    return Listing(shown, part.answer, gaps)


async def position_at_time(addresses: Sequence[NodeRoute], target: DocumentId, time_ms: float) -> Position | None:
    """Return a document's position at a time, or None if it did not exist yet. Raises HistoryTrimmed or HistoryGap."""
    epoch = 0
    count = 1
    while True:
        listing = await list_commands(addresses, target, epoch, 0, 0, count)
        if earlier := [row for row in listing.rows if row["time_ms"] <= time_ms]:
            position = position_of(earlier[-1])
            following = Position(position.epoch, position.index + 1)
            if gap := next((each for each in listing.gaps if each.first == following), None):
                raise gap.error(target)
            if _is_erasure(earlier[-1]) or _is_failed_creation(earlier[-1]):
                return None
            return position

        if len(listing.rows) == count:
            count *= PAGE
        elif older := [each for each in listing.answer.epochs if 0 < each < (epoch or max(listing.answer.epochs))]:
            epoch = max(older)
        elif listing.rows and begins(listing.rows[0]):
            return None
        else:
            raise HistoryTrimmed(f"the retained history of {target} does not reach back to that time")


# -- exporting -------------------------------------------------------------------------------------------------------

Warn = Callable[[str], None]


def _keep_quiet(warning: str) -> None:
    """Ignore a warning. This is the default for callers that accept whichever commands lead to the requested position."""


@dataclass(frozen=True, slots=True)
class Export:
    """One replica's export of a document's history.

    content: the contiguous commands that lead to the requested position, in the export format, or the gap that prevents this.
    warnings: describe the older or newer commands that the content omits, other than those that retention has deleted.
    ask: calls the replica's node.
    """

    content: dict[str, Any] | HistoryGap
    position: Position
    warnings: list[str]
    ask: Ask

    @property
    def shortfall(self) -> tuple[int, ...]:
        """See `_ReplicaHistory`. A replica that was offline may be missing the checkpoint at which its history starts."""
        if isinstance(self.content, HistoryGap):
            return 1, 0, 0
        return 0, not (self.content["whole"] or "record" in self.content), len(self.warnings)

    def unwrap(self, warn: Warn = _keep_quiet) -> dict[str, Any]:
        """Return the content and report the warnings. Raises HistoryGap."""
        if isinstance(self.content, HistoryGap):
            raise self.content
        for warning in self.warnings:
            warn(warning)
        return self.content


async def exported_history(
    addresses: Sequence[NodeRoute], target: DocumentId, back_to: tuple[int, int] | None = None, warn: Warn = _keep_quiet
) -> dict[str, Any]:
    """Return a document's history up to its current position, and its code. Raises HistoryGap or another ClusterError.

    back_to: as in `best_export`.
    """
    return (await best_export(await gateways(addresses), target, back_to)).unwrap(warn)


async def exported_state(addresses: Sequence[NodeRoute], target: DocumentId, at: tuple[int, int], warn: Warn) -> dict[str, Any]:
    """Like `exported_history`, for a caller that needs only the state at one position. `at` is as `until` in `best_export`.

    The current state needs no history. If the history cannot be replayed, the export starts from the current checkpoint.
    """
    best = await best_export(await gateways(addresses), target, at if at[1] else None, at)
    if at[0] not in (0, best.position.epoch) or at[1] not in (0, best.position.index):
        return best.unwrap(warn)

    if isinstance(best.content, HistoryGap):
        warn(f"{best.content.message}; using its current state")
    elif not can_start(best.content):
        warn(f"the start of the history of {target} is missing; using its current state")
    elif failure := _replay_failure(best.content):
        warn(f"{failure}; using its current state")
    else:
        return best.unwrap(warn)
    return await current_export(best.ask, target)


async def current_export(ask: Ask, target: DocumentId) -> dict[str, Any]:
    """Return an export that has no commands, and starts from the document's current checkpoint. Raises ClusterError."""
    inspected = await inspect_document(ask, target, with_record=True)
    record = decode_record(inspected.record)
    bundles = await _bundles(ask, {record.code_hash} if record.alive else set())
    return export_of(target, [], bundles, inspected, whole=False, record=inspected.record)


def _replay_failure(exported: dict[str, Any]) -> str:
    """Return why a replay does not reproduce a history's outcomes and hash chain, or an empty string if it does."""
    try:
        return "" if replay(exported).equal else f"the replay of {exported['document']} differs from the log"
    except ClusterError as error:
        return f"cannot replay {exported['document']}: {error.message}"


def can_start(exported: Mapping[str, Any]) -> bool:
    """Return whether the state before a history's first command is known."""
    return "record" in exported or not exported["commands"] or begins(exported["commands"][0])


async def best_export(
    routes: Mapping[str, NodeRoute], target: DocumentId, back_to: tuple[int, int] | None = None, until: tuple[int, int] = (0, 0)
) -> Export:
    """Export a document's history from the replica that has the most of it. Raises UnknownDocument or ClusterError.

    back_to: the (epoch, index) that the history must reach back to, where epoch 0 is as in `epoch_at`. The archive is read if
    the nodes may have deleted that position. None accepts whatever the nodes have.
    until: the (epoch, index) that the history must lead to, where index 0 means the end of the epoch.
    """
    return await _most_complete(routes, target, lambda ask: export_from(ask, target, back_to, until))


async def export_from(
    ask: Ask, target: DocumentId, back_to: tuple[int, int] | None = None, until: tuple[int, int] = (0, 0)
) -> Export:
    """Like `best_export`, from a given node that has the document."""
    inspected = await inspect_document(ask, target)
    if not inspected.exists:
        raise UnknownDocument(f"{target} was never created")
    position = _position(inspected.position)
    warnings = list[str]()
    archived = False
    epochs, record, begins_at = await _beginning(ask, target, warnings.append)
    if back_to is not None and (back_to[0] or min(position.epoch, begins_at[0]), back_to[1]) < begins_at:
        archived = True
        epochs, record, _ = await _beginning(ask, target, warnings.append, archived=True)
    commands: list[Any] = []
    for epoch in epochs:
        with contextlib.suppress(HistoryTrimmed):  # it was deleted in the meantime, which leaves a gap
            found, _ = await read_history(_exactly(ask, epoch), target, epoch, 0, 0, archived=archived, skips_gaps=True)
            commands += [each for each in found if each.position.epoch == epoch]
    commands = [each for each in commands if _is_at_or_before(each.position, position)]
    # An erasure is a valid start, but the document may have been created again since.
    if not record and all(_is_erasure(command_row(each)) for each in commands) and not (commands and inspected.deleted):
        first = Position(commands[-1].position.epoch + 1 if commands else 1, 1)
        return Export(Gap(first, position).error(target), position, warnings, ask)
    erasures = [row["position"] for row in map(command_row, commands) if row["kind"] == "erase" and row["code"] == "OK"]
    commands = [each for each in commands if not _is_erasure(command_row(each))]
    if not record:
        commands = _skip_tombstone(commands, is_deleted=inspected.deleted)
    names = {each.code_hash for each in commands if each.kind in CODE_BRINGING}
    if record:
        begun = decode_record(record)
        commands = [each for each in commands if not _is_at_or_before(each.position, begun)]
        names |= {begun.code_hash} if begun.alive else set()
    whole = bool(commands) and commands[0].starts_chain and begins(command_row(commands[0]))
    exported = export_of(target, commands, await _bundles(ask, names), inspected, whole=whole, record=record)
    if erasures:
        exported["erased_at"] = erasures[-1]
    try:
        content, gaps = replayable(exported, *until)
    except HistoryGap as gap:
        return Export(gap, position, warnings, ask)
    return Export(content, position, [*warnings, *[gap.error(target).message for gap in gaps]], ask)


def _exactly(ask: Ask, epoch: int) -> Ask:
    """Return a caller for which epoch 0 holds the failed creations that precede epoch 1, instead of meaning the latest."""
    if epoch:
        return ask
    return functools.partial(ask, before_creation=True)


def _skip_tombstone(commands: list[Any], *, is_deleted: bool) -> list[Any]:
    """Drop the first commands of a history without a checkpoint if they reached no document, and no replay can start there."""
    rest = list(dropwhile(lambda command: _can_reach_tombstone(command_row(command)), commands))
    is_start = begins(command_row(rest[0])) if rest else is_deleted
    if is_start and commands and not begins(command_row(commands[0])):
        return rest
    return commands


async def _bundles(ask: Ask, names: set[bytes]) -> dict[bytes, bytes]:
    return {name: (await ask("GetBundle", code_hash=name)).bundle for name in names}


async def _beginning(
    ask: Ask, target: DocumentId, warn: Warn, *, archived: bool = False
) -> tuple[list[int], bytes, tuple[float, int]]:
    """Return the epochs that have commands, the checkpoint to replay them from, and the first position that can be shown.

    The checkpoint is empty unless older commands were deleted.
    """
    named = {"space": target.space, "key": target.key}
    try:
        newest = await ask("ReadHistory", document=named, limit=1, archived=archived)
        first = newest.epochs[0]
        oldest = await _exactly(ask, first)(
            "ReadHistory", document=named, limit=1, epoch=first, with_record=True, archived=archived
        )
    except HistoryTrimmed:
        return [], b"", (math.inf, 0)
    if oldest.archive_trouble:
        warn(archive_warning(oldest.archive_trouble))
    begun = decode_record(oldest.record) if oldest.record else oldest.commands[0].position
    can_run = oldest.record or begins(command_row(oldest.commands[0]))
    return list(oldest.epochs), oldest.record, (begun.epoch, begun.index) if can_run else (math.inf, 0)


def archive_warning(trouble: str) -> str:
    """Return the warning for an error that prevented reading the archive."""
    return f"older commands are in the archive, which cannot be read now: {trouble}"


def _position(position: Any) -> Position:
    return Position(position.epoch, position.index)


def _is_erasure(row: dict[str, Any]) -> bool:
    """Return whether a command erased the document, so that later commands belong to a new one."""
    return row["kind"] == "erase" and row["code"] == "OK" and not json.loads(row["payload"]).get("history")


def _is_failed_creation(row: dict[str, Any]) -> bool:
    return bool(row["kind"] == "create" and row["code"] != "OK")


def _can_reach_tombstone(row: dict[str, Any]) -> bool:
    """Return whether a command is of a kind that a deleted document accepts, and that leaves it deleted."""
    return row["kind"] in ("erase", "sent", "forget") or _is_failed_creation(row)


def _is_at_or_before(position: Any, end: Any) -> bool:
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
    if kind in ("repeat", "dismiss"):
        return "{} the failure at {}.{}".format(kind, *json.loads(row["payload"])["position"])
    return f"{kind}: {reason_of(row)}" if kind in BY_HAND else kind
