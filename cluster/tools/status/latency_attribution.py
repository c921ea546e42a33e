"""Attributes high latency to documents, principals and spaces, using the nodes' statistics for the last 30 seconds."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

from cluster.foundation.humanize import duration
from cluster.foundation.suggestions import moot
from cluster.tools.rpc.rows import row_of

SLOW_MS: Final = 500
"""A node is slow if its p99 latency reaches this."""
BUSY: Final = 0.5
"""The utilization from which a node's load explains high latency. Below it, the cause is a disk, an election or the network."""
IDLE: Final = 0.25
"""The utilization below which load is certainly not the cause. Between this and `BUSY`, a burst may have just started."""
MAIN: Final = 0.3
"""The share of the busy time from which a document, principal or space is named as the cause."""
NAMED: Final = ("shards", "spaces", "principals")
LONG_MS: Final = 500
"""A single operation that takes this long is reported even if it delayed few clients."""


def slowness_row(answer: Any) -> dict[str, Any]:
    """Extract a node's recent statistics from its GetStatus response."""
    work = answer.recent_work
    return {
        "node_id": answer.node_id,
        **row_of(work),
        "p99_ms": round(work.p99_ms, 1) if work.calls else None,
        "documents": list(map(_spent_row, work.documents)),
        **{kind: [{"name": each.name, "ms": round(each.ms)} for each in getattr(work, kind)] for kind in NAMED},
        "longest": _spent_row(work.longest) if work.HasField("longest") else None,
        "sync_ms": round(work.sync_ms, 2) if work.syncs else None,
    }


def _spent_row(spent: Any) -> dict[str, Any]:
    return row_of(spent) | {"ms": round(spent.ms)}


def slow_answers(rows: Sequence[dict[str, Any]]) -> tuple[str, str] | None:
    """Return a message and a next step if latency is high because nodes are busy. `rows` covers all reporting nodes."""
    slow = [row for row in rows if (row["p99_ms"] or 0) >= SLOW_MS]
    busy = [row for row in rows if row["busy_ms"] >= BUSY * row["window_ms"] > 0]
    if not slow or not busy:
        return None

    text = f"latency is high: p99 {duration(max(row['p99_ms'] for row in slow))} on {_nodes(slow)}"
    busy = [row for row in slow if row in busy] or busy
    whose = "their time" if busy == slow else f"the time of {_nodes(busy)}"
    total_ms = sum(row["busy_ms"] for row in busy)

    if not any(row["documents"] for row in busy):
        return text, "an operator can see the source of the load in moot status"
    for kind, describe in (("documents", _document), ("principals", _principal), ("spaces", _space)):
        name, spent_ms = _most(busy, kind)
        if spent_ms >= MAIN * total_ms:
            what, next_step = describe(name, busy)
            return f"{text}; {min(100, round(100 * spent_ms / total_ms))} % of {whose} goes to {what}", next_step
    return (
        f"{text}; no single document, space or user dominates {whose}",
        "add nodes, or see which shards are busy: moot shards why",
    )


def waiting_answers(rows: Sequence[dict[str, Any]]) -> tuple[str, str] | None:
    """Return a message and a next step if latency is high although no node has been busy for long."""
    slow = [row for row in rows if (row["p99_ms"] or 0) >= SLOW_MS]
    if not slow or any(row["busy_ms"] > IDLE * row["window_ms"] for row in rows) or any(long_work(rows)):
        return None
    text = f"latency was high: p99 {duration(max(row['p99_ms'] for row in slow))} on {_nodes(slow)}; no node was busy for long"
    return text, "check for a short burst of load, a slow disk, network problems or an election: moot top"


def long_work(rows: Sequence[dict[str, Any]]) -> Iterator[tuple[str, str]]:
    """Yield a message and a next step for each single operation that blocked a node."""
    by_what: dict[tuple[str | None, str | None, bool], list[dict[str, Any]]] = {}
    for row in rows:
        longest = row["longest"]
        if longest is not None and longest["ms"] >= LONG_MS:
            by_what.setdefault((longest["name"], longest["principal"], longest["reads"]), []).append(row)
    for (name, principal, reads), where in by_what.items():
        took = duration(max(row["longest"]["ms"] for row in where))
        if name is None:
            yield f"{_nodes(where)} stalled for {took}", "an operator can see the cause in moot status"
            continue
        whose = principal or "several principals"
        what = f"a read by {whose} of" if reads else f"a message from {whose} to"
        yield f"{_nodes(where)} stalled for {took}: {what} {name}", _suggest_remedy(name, reads)


def _nodes(rows: Sequence[dict[str, Any]]) -> str:
    return ", ".join(sorted(row["node_id"] for row in rows))


def _most(rows: Sequence[dict[str, Any]], kind: str) -> tuple[str, float]:
    spent_ms: dict[str, float] = {}
    for row in rows:
        for each in row[kind]:
            spent_ms[each["name"]] = spent_ms.get(each["name"], 0.0) + each["ms"]
    return max(spent_ms.items(), key=lambda one: one[1], default=("", 0.0))


def _document(name: str, rows: Sequence[dict[str, Any]]) -> tuple[str, str]:
    most = max((each for row in rows for each in row["documents"] if each["name"] == name), key=lambda each: each["ms"])
    return f"{name}{_by(most['principal'], most['reads'])}", _suggest_remedy(name, most["reads"])


def _principal(name: str, rows: Sequence[dict[str, Any]]) -> tuple[str, str]:
    space, _ = _most(rows, "spaces")
    return f"the requests of {name}", f"check its usage: {moot('space usage', space)}"


def _space(name: str, rows: Sequence[dict[str, Any]]) -> tuple[str, str]:
    return f"the space {name}", f"check its usage: {moot('space usage', name)}"


def _by(principal: str | None, reads: bool) -> str:
    if principal is None:
        return ", read by several principals" if reads else ", sent by several principals"
    return f", {'read' if reads else 'sent'} by {principal}"


def _suggest_remedy(name: str, reads: bool) -> str:
    space = name.partition("/")[0]
    if reads:
        return f"make its views smaller, or split the document; to see its readers: {moot('space usage', space)}"
    less = f"make its handlers cheaper ({moot('space errors', space)}), or limit their steps"
    return f"{less}: {moot('space settings', space, set='steps_max=100000')}"
