"""Reconstructs earlier states of documents by fetching their histories and replaying them on a thread of this process."""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

import msgspec

from cluster.documents.state.patches.differences import diff
from cluster.errors import ClusterError, HistoryGap, HistoryTrimmed, InvalidRequest, PermissionDenied, ReplayDiffers
from cluster.foundation.suggestions import moot
from cluster.ids import DocumentId, Position, Principal
from cluster.replay.cursor import Cursor
from cluster.replay.file import CODE_BRINGING, command_row, position_of
from cluster.replay.gaps import gaps_in
from cluster.replay.roles import AssumedRoles
from cluster.replay.timeline import ABSENT, causes, shown
from cluster.tools.admin.history import Ask, best_export, can_start, holder_among, read_end, read_history, what_of
from cluster.tools.rpc.calls import NodeRoute, ask_documents
from cluster.tools.rpc.gateways import gateways
from cluster.tools.rpc.rows import Row

COMMANDS_MAX: Final = 10_000
"""The longest history that the dashboard replays. Longer ones would be slow; `moot doc show` handles them."""
COMMANDS_SHOWN_WITHOUT_PAST: Final = 200
DOCUMENTS_KEPT_MAX: Final = 4
TEXT_SHOWN_MAX: Final = 2_000
"""The number of characters shown of a payload or a result."""
ANSWER_BYTES_MAX: Final = 2 << 20
CAUSES_SHOWN_MAX: Final = 50


class CachedHistory:
    """A cached copy of one document's history, which can be replayed up to any command.

    ask: calls a node that has a replica of the document.
    why_not: the reason why the history cannot be replayed, or empty if it can. If it cannot, only recent commands are cached.
    has_gap: whether the reason is a gap. The history is then fetched again each time, because the commands may yet arrive.
    """

    def __init__(self, target: DocumentId, ask: Ask, exported: Row, why_not: str = "") -> None:
        self.target = target
        self.ask = ask
        self.exported = exported
        self.why_not = why_not
        self.has_gap = False
        self._cursor = Cursor(exported)

    @property
    def commands(self) -> list[Row]:
        """The cached commands, oldest first."""
        commands: list[Row] = self.exported["commands"]
        return commands

    @property
    def first(self) -> int:
        """The step number of the first cached command."""
        return int(self.commands[0]["position"]["index"]) if self.why_not and self.commands else 1

    @property
    def last(self) -> int:
        """The step number of the latest command."""
        return self.first + len(self.commands) - 1

    def at(self, step: int, who: Principal | None) -> Row:
        """Return the document's state after `step` commands, and the paths that the last of them changed.

        For `who`, see `timeline.shown`. Step 0 is the starting state of a history whose earlier commands were deleted. Raises
        InvalidRequest or PermissionDenied.
        """
        earliest = 0 if "record" in self.exported else 1
        if not earliest <= step <= self.last:
            raise InvalidRequest(f"the history of {self.target} has no command number {step}")

        roles = AssumedRoles()
        try:
            self._cursor.go_to(max(step - 1, 0))
            before = self._state_for(who, roles)
        except (PermissionDenied, ReplayDiffers):
            before = None
        self._cursor.go_to(step)
        after = self._state_for(who, roles)

        row: Row = {"step": step, "value": after, "changed": []}
        if before is not None and after is not None:
            row["changed"] = [each["path"] for each in diff(before, after, ordered=False)]
        if roles.unknown:
            row["roles_unknown"] = sorted(roles.unknown)
        return row

    def _state_for(self, who: Principal | None, roles: AssumedRoles) -> Row | None:
        """Return the state at the cursor, or None if the document does not exist there. Raises PermissionDenied."""
        instance = self._cursor.instance
        if instance is None:
            return None
        return shown(instance, who, roles=roles)

    def why(self, path: str) -> list[Row]:
        """Return the commands that changed the value at a path, newest first. Raises InvalidRequest."""
        found = causes(self.exported, path)
        step_at = {(row["position"]["epoch"], row["position"]["index"]): step for step, row in enumerate(self.commands, 1)}
        return [
            {
                **_row(cause.row, step_at[cause.position.epoch, cause.position.index]),
                "before": None if cause.before is ABSENT else _short(cause.before),
                "after": None if cause.after is ABSENT else _short(cause.after),
            }
            for cause in reversed(found[-CAUSES_SHOWN_MAX:])
        ]


class HistoryCache:
    """A cache of the histories of the most recently viewed documents.

    routes, find_gateway: see `MetricsPoller`.
    """

    def __init__(self, routes: Callable[[], Sequence[NodeRoute]], find_gateway: Callable[[], Awaitable[NodeRoute]]) -> None:
        self._routes = routes
        self._find_gateway = find_gateway
        self._known: dict[DocumentId, CachedHistory] = {}
        self.running = asyncio.Lock()
        """Held while document code runs, so that only one history is replayed at a time."""

    async def document(self, target: DocumentId, after: int) -> Row:
        """Return a document's metadata and its commands after step `after`. Raises ClusterError."""
        async with self.running:
            past, inspected = await self._newest(target)

        first = max(after + 1, past.first)
        position = Position(inspected.position.epoch, inspected.position.index)
        return {
            "document": str(target),
            "position": str(position),
            "deleted": inspected.deleted,
            "frozen": inspected.frozen,
            "state_bytes": inspected.state_bytes,
            "code_hash": inspected.code_hash.hex(),
            "shard": inspected.shard_id,
            "node": inspected.node_id,
            "why_not": past.why_not,
            "last": past.last,
            "commands": [_row(row, step) for step, row in enumerate(past.commands[first - past.first :], first)],
        }

    async def at(self, target: DocumentId, step: int, who: Principal | None) -> bytes:
        """Return the result of `CachedHistory.at` as encoded JSON. Raises ClusterError."""
        async with self.running:
            past = self._known.get(target) or (await self._newest(target))[0]
            if past.why_not:
                read = await ask_documents(await self._find_gateway(), "Read", document=_request_fields(target))
                found = msgspec.json.encode({"step": step, "value": msgspec.Raw(read.view), "changed": []})
            else:
                found = await asyncio.to_thread(lambda: msgspec.json.encode(past.at(step, who)))
        if len(found) > ANSWER_BYTES_MAX:
            raise InvalidRequest(f"this state is too large to display; use {moot('doc show', target)}")
        return found

    async def why(self, target: DocumentId, path: str) -> list[Row]:
        """See `CachedHistory.why`. Raises ClusterError."""
        async with self.running:
            past = self._known.get(target) or (await self._newest(target))[0]
            if past.why_not:
                raise InvalidRequest(past.why_not)
            return await asyncio.to_thread(past.why, path)

    async def _newest(self, target: DocumentId) -> tuple[CachedHistory, Any]:
        """Return the document's up-to-date history and the node's InspectDocument response."""
        past = self._known.pop(target, None)
        if past is not None:
            try:
                inspected = await past.ask("InspectDocument", document=_request_fields(target))
                if await _extend(past, inspected):
                    self._known[target] = past
                    return past, inspected
            except ClusterError:
                pass  # the document may have moved to another node

        routes = await gateways(self._routes())
        ask = await holder_among(routes, target)
        inspected = await ask("InspectDocument", document=_request_fields(target))
        past = await _open_history(target, routes, ask, inspected)

        self._known[target] = past
        while len(self._known) > DOCUMENTS_KEPT_MAX:
            del self._known[next(iter(self._known))]
        return past, inspected


async def _open_history(target: DocumentId, routes: Mapping[str, NodeRoute], ask: Ask, inspected: Any) -> CachedHistory:
    if inspected.position.index > COMMANDS_MAX:
        show = moot("doc show", target, at="INDEX")
        why_not = f"its history has more than {COMMANDS_MAX:,} commands; for earlier states, use {show}"
        return await _recent(target, ask, why_not)

    found = await best_export(routes, target)
    if isinstance(found.content, HistoryGap):
        past = await _recent(target, found.ask, found.content.message)
        past.has_gap = True
        return past

    can_run = can_start(found.content) and (found.content["commands"] or "record" in found.content)
    return CachedHistory(
        target, found.ask, found.content, "" if can_run else "the beginning of its history is no longer retained"
    )


async def _recent(target: DocumentId, ask: Ask, why_not: str) -> CachedHistory:
    """Fetch the latest commands of a history that is not replayed, back to its last gap."""
    rows: list[Row] = []
    with suppress(HistoryTrimmed):  # the replica has none
        found, answer = await read_end(ask, target, 0, COMMANDS_SHOWN_WITHOUT_PAST)
        rows = [command_row(each) for each in found]
        if gaps := gaps_in(rows, end=Position(answer.position.epoch, answer.position.index)):
            rows = [row for row in rows if position_of(row) > gaps[-1].last]
    return CachedHistory(target, ask, {"document": str(target), "commands": rows}, why_not)


async def _extend(past: CachedHistory, inspected: Any) -> bool:
    """Append new commands to a cached history. Returns False if the history must be fetched from scratch."""
    last = past.commands[-1]["position"] if past.commands else {"epoch": 0, "index": 0}
    epoch = inspected.position.epoch
    index = inspected.position.index
    if past.has_gap or epoch != last["epoch"] or index < last["index"] or (index > COMMANDS_MAX and not past.why_not):
        return False

    if index > last["index"]:
        commands, _ = await read_history(past.ask, past.target, epoch, last["index"] + 1, index - last["index"])
        if len(commands) < index - last["index"]:
            return False
        if not past.why_not:
            for name in {each.code_hash for each in commands if each.kind in CODE_BRINGING}:
                brought = await past.ask("GetBundle", code_hash=name)
                past.exported["bundles"][name.hex()] = base64.b64encode(brought.bundle).decode()
        past.commands.extend(command_row(each) for each in commands)
        if past.why_not:
            del past.commands[:-COMMANDS_SHOWN_WITHOUT_PAST]
    return True


def _request_fields(target: DocumentId) -> dict[str, str]:
    return {"space": target.space, "key": target.key}


def _row(row: Row, step: int) -> Row:
    """Convert a command to the JSON that the UI displays."""
    return {
        "step": step,
        "position": f"{row['position']['epoch']}.{row['position']['index']}",
        "time_ms": row["time_ms"],
        "sender": row["sender"],
        "what": _cut(what_of(row)),
        "code": row["code"],
        "answer": _cut(row["answer"]),
    }


def _short(value: Any) -> str:
    return _cut(json.dumps(value, ensure_ascii=False))


def _cut(text: str) -> str:
    return text if len(text) <= TEXT_SHOWN_MAX else f"{text[:TEXT_SHOWN_MAX]}…"
