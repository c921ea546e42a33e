"""Fetches the histories of documents, and replays them on a thread of this process.

Invariant: nothing that was erased is served. Every request first compares the cached history with the document's leader, and a
history that nobody requests is dropped.
"""

from __future__ import annotations

import asyncio
import base64
from contextlib import suppress
from typing import Any, Final, NamedTuple

import msgspec

from cluster.errors import HistoryGap, HistoryTrimmed, InvalidRequest
from cluster.ids import DocumentId, Position, Principal
from cluster.replay.file import CODE_BRINGING, command_row, position_of
from cluster.tools.admin.history import (
    Ask,
    best_export,
    can_start,
    current_export,
    inspect_document,
    list_across_restores,
    list_commands,
    read_history,
)
from cluster.tools.dashboard.holders import Holders
from cluster.tools.dashboard.past_states import COMMANDS_PER_PAGE, PastStates, listed
from cluster.tools.rpc.rows import Row

COMMANDS_MAX: Final = 10_000
"""The longest history that the dashboard replays. Longer ones would be slow; `moot doc show` handles them."""
DOCUMENTS_KEPT_MAX: Final = 4
KEPT_S: Final = 30.0
"""How long a history is cached after its last request. An open page repeats its request every few seconds."""


class _Found(NamedTuple):
    """What is currently known about a document.

    ask, inspected: a caller for its leader, and that node's InspectDocument response.
    past: None if the history cannot be replayed, for the reason `why_not`. The steps of its commands are then their indexes.
    """

    ask: Ask
    inspected: Any
    past: PastStates | None
    why_not: str = ""


class HistoryCache:
    """A cache of the histories of the documents that are being viewed.

    running: held while document code runs, so that only one history is replayed at a time.
    """

    def __init__(self, holders: Holders, running: asyncio.Lock) -> None:
        self._holders = holders
        self._running = running
        self._kept: dict[DocumentId, tuple[PastStates, asyncio.TimerHandle]] = {}

    async def document(self, target: DocumentId) -> Row:
        """Return a document's metadata. While its `origin` is the same, so is the meaning of a step. Raises ClusterError."""
        async with self._running:
            _, inspected, past, why_not = await self._find(target)

        about = {
            "position": str(_position(inspected)),
            "deleted": inspected.deleted,
            "frozen": inspected.frozen,
            "state_bytes": inspected.state_bytes,
            "code_hash": inspected.code_hash.hex(),
            "shard": inspected.shard_id,
            "why_not": why_not,
        }
        if past is None:
            return about | {"first": 1, "last": inspected.position.index, "origin": "", "erased_at": None}

        oldest = past.erasure or next(iter(past.commands), None)
        origin = "" if oldest is None else f"{position_of(oldest)} {oldest['time_ms']}"
        erased_at = str(position_of(past.erasure)) if past.erasure else None
        return about | {"first": past.first, "last": past.last, "origin": origin, "erased_at": erased_at}

    async def commands(self, target: DocumentId, last: int | None) -> Row:
        """See `PastStates.page`. `last` is None for the latest step. Raises ClusterError."""
        async with self._running:
            found = await self._find(target)
        if found.past is None:
            return await self._read_page(target, last or found.inspected.position.index)
        return found.past.page(found.past.last if last is None else last)

    async def at(self, target: DocumentId, step: int | None, who: Principal | None) -> bytes:
        """Return the result of `PastStates.at` as encoded JSON. `step` is None for the latest. Raises ClusterError."""
        async with self._running:
            found = await self._find(target)
            if found.past is None and step is not None:
                raise InvalidRequest(f"the dashboard can show only the current state, because {found.why_not}")
            past = found.past or PastStates(await current_export(found.ask, target))
            wanted = past.last if step is None else step
            return await asyncio.to_thread(lambda: msgspec.json.encode(past.at(wanted, who)))

    async def why(self, target: DocumentId, path: str, count: int) -> Row:
        """See `PastStates.why`. Raises ClusterError."""
        async with self._running:
            found = await self._find(target)
            if found.past is None:
                raise InvalidRequest(f"the dashboard cannot find these commands, because {found.why_not}")
            return await asyncio.to_thread(found.past.why, path, count)

    async def _find(self, target: DocumentId) -> _Found:
        past = self._take(target)
        ask = await self._holders.find(target)
        inspected = await inspect_document(ask, target)
        if await _is_too_long(ask, target, inspected.position.index):
            return _Found(ask, inspected, None, f"the history has more than {COMMANDS_MAX:,} commands")

        if past is None or not await _update(past, ask, target, inspected):
            export = await best_export(self._holders.routes, target)
            if isinstance(export.content, HistoryGap):
                return _Found(ask, inspected, None, export.content.message)
            if not can_start(export.content):
                return _Found(ask, inspected, None, "the beginning of the history is no longer retained")
            past = PastStates(export.content, await _read_erasure(export.ask, target, export.content))

        self._kept[target] = (past, asyncio.get_running_loop().call_later(KEPT_S, self._take, target))
        if len(self._kept) > DOCUMENTS_KEPT_MAX:
            self._take(next(iter(self._kept)))
        return _Found(ask, inspected, past)

    def _take(self, target: DocumentId) -> PastStates | None:
        """Remove a history from the cache, and return it."""
        if target not in self._kept:
            return None
        past, expiry = self._kept.pop(target)
        expiry.cancel()
        return past

    async def _read_page(self, target: DocumentId, last: int) -> Row:
        """Like `PastStates.page`, for a history that is not cached."""
        first = max(1, last - COMMANDS_PER_PAGE + 1)
        older = first - 1 or None
        rows: list[Row] = []
        try:
            rows = (await list_across_restores(self._holders.seeds(), target, first, COMMANDS_PER_PAGE)).rows
        except HistoryTrimmed:
            older = None
            with suppress(HistoryTrimmed):  # the nodes have no commands at all
                rows = (await list_commands(self._holders.seeds(), target, 0, 0, COMMANDS_PER_PAGE)).rows
        commands = [listed(row, position_of(row).index) for row in reversed(rows)]
        return {"commands": [each for each in commands if each["step"] <= last], "older": older}


async def _is_too_long(ask: Ask, target: DocumentId, index: int) -> bool:
    """Return whether a document at this index has too many commands, not counting those that were erased or have expired."""
    if index <= COMMANDS_MAX:
        return False
    try:
        _, newest = await read_history(ask, target, 0, 0, 1)
        _, oldest = await read_history(ask, target, newest.epochs[0], 0, 1)
    except HistoryTrimmed:
        return False
    return bool(index - min(oldest.earliest_index, newest.earliest_index) >= COMMANDS_MAX)


async def _read_erasure(ask: Ask, target: DocumentId, exported: Row) -> Row | None:
    """Return the erasure that precedes an exported history, if any."""
    if "erased_at" not in exported:
        return None
    commands, _ = await read_history(ask, target, exported["erased_at"]["epoch"], exported["erased_at"]["index"], 1)
    return next(map(command_row, commands), None)


async def _update(past: PastStates, ask: Ask, target: DocumentId, inspected: Any) -> bool:
    """Append new commands to a cached history. Returns False if the history must be fetched from scratch.

    An erasure deletes all commands before it, so the history is valid as long as the node has the last cached command.
    """
    position = _position(inspected)
    if position == position_of(past.exported) and inspected.chain.hex() == past.exported["chain"]:
        return True
    if not past.commands:
        return False

    cached = position_of(past.commands[-1])
    if position.epoch != cached.epoch or position < cached:
        return False
    count = position.index - cached.index + 1
    try:
        commands, _ = await read_history(ask, target, cached.epoch, cached.index, count)
    except HistoryTrimmed:
        return False
    if len(commands) < count or command_row(commands[0]) != past.commands[-1]:
        return False

    for name in {each.code_hash for each in commands[1:] if each.kind in CODE_BRINGING}:
        brought = await ask("GetBundle", code_hash=name)
        past.exported["bundles"][name.hex()] = base64.b64encode(brought.bundle).decode()
    past.commands.extend(map(command_row, commands[1:]))
    past.exported |= {"position": past.commands[-1]["position"], "chain": inspected.chain.hex()}
    return True


def _position(inspected: Any) -> Position:
    return Position(inspected.position.epoch, inspected.position.index)
