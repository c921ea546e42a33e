"""Finds code that no running node has, and describes it for `moot status` and the recovery plan."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, Final

from cluster.errors import ClusterError
from cluster.tools.rpc.calls import NodeRoute, ask_one
from cluster.tools.rpc.rows import Row, row_of

REMEDY: Final = "start any node that may have it, or rebuild it from the same source: moot space restore-code PATH"


async def find_lost(statuses: Mapping[NodeRoute, Any]) -> list[Row]:
    """Return the code that none of these nodes has, given their GetStatus responses.

    One node's report is not enough, because that node may be partitioned, or a peer may have received the code since.
    """
    reports: dict[bytes, dict[NodeRoute, Any]] = {}
    for route, status in statuses.items():
        for each in status.code_lost:
            reports.setdefault(each.code_hash, {})[route] = each
    return [
        row_of(max(by_route.values(), key=lambda each: each.current))
        for code_hash, by_route in sorted(reports.items())
        if not await _is_stored(code_hash, [route for route in statuses if route not in by_route])
    ]


async def _is_stored(code_hash: bytes, routes: Iterable[NodeRoute]) -> bool:
    for route in routes:
        with suppress(ClusterError):
            await ask_one(route, "GetBundle", code_hash=code_hash)
            return True
    return False


def describe(row: Row) -> str:
    """Describe one result of `find_lost`."""
    code = f"{'the current' if row['current'] else 'the earlier'} code {row['code_hash'][:12]}"
    spaces = f" of space {', '.join(row['spaces'])}" if row["spaces"] else ""
    return f"no running node has {code}{spaces}, so any documents that need it are unavailable"
