"""Collects a node's data for a support bundle (AdminService.GetDiagnostics).

Invariant: the result contains no secrets and no document contents. A handler failure is reduced to its exception type and
source locations, because its message may quote a document.
"""

from __future__ import annotations

import re
from typing import Final

import cluster
from cluster.foundation.logs import buffered_lines
from cluster.node.admin.context import AdminContext, Row
from cluster.shard.model.failures import HandlerFailure

PLACE: Final = re.compile(r'^  (?:File ")?([^ "\n][^",\n]*)"?, line (\d+)', re.MULTILINE)
ERROR: Final = re.compile(r"^([A-Za-z_][\w.]*)(?=[:,]|$)", re.MULTILINE)
"""Matches the exception type, which follows the stack frames in a traceback. The text after it may quote a document."""


async def get_diagnostics(context: AdminContext, request: Row) -> Row:
    """AdminService.GetDiagnostics."""
    return {
        "node_id": context.core.node,
        "version": cluster.__version__,
        "settings": dict(context.settings),
        "log": buffered_lines(),
        "failures": list(map(_failure_row, context.handler_failures)),
    }


def _failure_row(failure: HandlerFailure) -> Row:
    error = ERROR.search(failure.traceback)
    before = failure.traceback[: error.start()] if error else ""
    return {
        "error_id": failure.error_id,
        "space": failure.document.space,
        "channel": failure.channel,
        "time_ms": failure.time_ms,
        "error": error[1] if error else "",
        "places": [f"{path}:{line}" for path, line in PLACE.findall(before)],
    }
