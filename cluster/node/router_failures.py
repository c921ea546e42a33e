"""Both sides of the call with which a router reports a failure of author code to a member.

A router runs the gates of aggregates and listings, but `moot space errors` asks only members. The request is a
`GateFailure` as JSON, and the response is empty.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

import msgspec

from cluster.documents.runtime import CodeFailure
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import SYSTEM_KEY, SYSTEM_SPACE, DocumentId
from cluster.node.admin.leader_calls import LeaderCalls
from cluster.node.core.routers import REPORT_FAILURE
from cluster.node.system_document import Ask
from cluster.shard.model.failures import HandlerFailure, OnFailure, record_failure
from cluster.shard.model.metadata_cache import MetadataCache

TIMEOUT_MS: Final = 5_000.0
PAUSE_S: Final = 0.1


class GateFailure(msgspec.Struct, frozen=True):
    """A failure of a gate that a router ran. The fields are those of `HandlerFailure`."""

    space: str
    channel: str
    error_id: str
    traceback: str
    sender: str
    time_ms: int


class FailureRelay:
    """A router's queue of failures for the leader of the system shard. Delivery is best effort.

    Only the latest failure of each space waits, so a gate that fails on every query cannot crowd out other spaces.
    """

    def __init__(self) -> None:
        self._waiting: dict[str, GateFailure] = {}
        self._has_work = asyncio.Event()

    def note(self, failure: HandlerFailure) -> None:
        """Queue a failure."""
        space = failure.document.space
        self._waiting[space] = GateFailure(
            space, failure.channel, failure.error_id, failure.traceback, failure.sender, failure.time_ms
        )
        self._has_work.set()

    async def run(self, ask: Ask) -> None:
        """Send the queued failures until cancelled."""
        while await self._has_work.wait():
            failure = self._waiting.pop(next(iter(self._waiting)))
            if not self._waiting:
                self._has_work.clear()
            operation = Operation(1, Kind.CONTROL, SYSTEM_SPACE, SYSTEM_KEY, "", REPORT_FAILURE, msgspec.json.encode(failure))
            with suppress(TimeoutError):
                await ask(operation, TIMEOUT_MS)
            await asyncio.sleep(PAUSE_S)


def serve_failures(leaders: LeaderCalls, metadata: MetadataCache, on_failure: OnFailure) -> None:
    """Accept the reports of routers on a member."""

    async def serve(request: bytes) -> bytes:
        report = msgspec.json.decode(request, type=GateFailure)
        if metadata.find_space(report.space) is not None:  # each space adds a series to the metrics
            failure = CodeFailure(report.channel, report.error_id, report.traceback)
            record_failure(on_failure, failure, DocumentId(report.space, ""), report.sender, report.time_ms)
        return b""

    leaders.serve_bytes(REPORT_FAILURE, serve)
