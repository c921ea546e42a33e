"""The failures of a space: its pending commands, as in `moot doc failures`, and its recent ones, as in `moot space errors`.

Documents store the former. The latter are in the nodes' memory, so a restart forgets them.

Invariant: whatever could not be read is reported as a gap, so that the UI never mistakes it for the absence of failures.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from cluster.errors import ClusterError
from cluster.shard.model.entries import TIME_PRINCIPAL
from cluster.tools.admin.failed_commands import failed_command_text
from cluster.tools.rpc.calls import REFUSALS, NodeRoute, ask_all, ask_one
from cluster.tools.rpc.rows import Row, row_of, rows_of

RECENT_MAX: Final = 1_000
"""All that a node keeps."""
TIMEOUT_S: Final = 10.0
"""A page of pending commands needs the leaders of several shards."""


async def space_failures(routes: Mapping[str, NodeRoute], space: str, limit: int) -> Row:
    """Return the first `limit` pending commands of a space, its recent failures in groups, and the gaps in both.

    Raises ClusterError if no node responds.
    """
    pending: list[Row] = []
    gaps: list[str] = []
    try:
        pending = await _pending(next(iter(routes.values())), space, limit + 1)
    except REFUSALS as error:
        return {"pending": [], "more": False, "groups": [], "gaps": [error.message]}
    except ClusterError as error:
        gaps.append(f"cannot list the pending commands: {error.message}")
    is_complete = not gaps and len(pending) <= limit

    answers = await ask_all(routes, "ListSpaceErrors", space=space, limit=RECENT_MAX)
    if all(isinstance(answer, ClusterError) for answer in answers.values()):
        raise next(iter(answers.values()))
    recent: dict[str, Row] = {}
    for node, answer in answers.items():
        if isinstance(answer, ClusterError):
            gaps.append(f"cannot list the recent failures on {node}: {answer.message}")
        else:
            recent |= {each.error_id: row_of(each) for each in answer.errors}

    pending_ids = {row["error_id"] for row in pending}
    groups = [_group(key, rows, pending_ids, is_complete) for key, rows in _by_origin(recent.values()).items()]
    for row in pending:
        row["cause"] = _cause(recent[row["error_id"]]) if row["error_id"] in recent else None
    return {"pending": pending[:limit], "more": len(pending) > limit, "groups": groups, "gaps": gaps}


async def _pending(route: NodeRoute, space: str, count: int) -> list[Row]:
    """Return at least `count` pending commands, or all of them. A split during the listing can report one twice."""
    found: dict[tuple[str, str], Row] = {}
    token = ""
    while len(found) < count:
        page = await ask_one(route, "ListFailures", timeout_s=TIMEOUT_S, space=space, page_token=token)
        for row in rows_of(page.failures):
            found[row["key"], row["position"]] = {**row, "what": failed_command_text(row)}
        token = page.next_page_token
        if not token:
            break
    return list(found.values())


def _by_origin(failures: Iterable[Row]) -> dict[str, list[Row]]:
    """Group failures by handler and stack, newest first. The message is ignored, because it often quotes a value."""
    groups: dict[str, list[Row]] = {}
    for row in sorted(failures, key=lambda each: -each["time_ms"]):
        frames = [line for line in row["traceback"].splitlines() if line.startswith(" ")]
        groups.setdefault("\n".join([row["channel"], *(frames or [row["traceback"]])]), []).append(row)
    return groups


def _group(key: str, rows: list[Row], pending_ids: Collection[str], is_complete: bool) -> Row:
    """Describe a group. `is_complete` is whether `pending_ids` covers the whole space."""
    state = "failed"
    if any(row["error_id"] in pending_ids for row in rows):
        state = "pending"
    elif is_complete and all(row["sender"] == TIME_PRINCIPAL for row in rows):
        state = "not pending"
    fields = ("error_id", "document", "position", "sender", "time_ms")
    occurrences = [{name: row[name] for name in fields} | {"cause": _cause(row)} for row in rows]
    newest = rows[0]
    return {
        "key": key,
        "state": state,
        "channel": newest["channel"],
        "traceback": newest["traceback"],
        "occurrences": occurrences,
    }


def _cause(failure: Row) -> str:
    return str(failure["traceback"].rstrip().rpartition("\n")[2])
