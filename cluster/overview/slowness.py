"""Why answers are slow: whose work takes the time of the nodes, of what they tell about the last 30 seconds."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

from cluster.overview.rows import row_of
from cluster.overview.words import duration

SLOW_MS: Final = 500
"""If more than 1 % of a node's clients wait longer, its answers are slow."""
BUSY: Final = 0.5
"""Of its time a node works on something, when that is why clients wait. Else they wait for a disk, an election or a network."""
IDLE: Final = 0.25
"""A node that works less is surely not why. Between this and BUSY a flood may just have begun."""
MAIN: Final = 0.3
"""A document, principal or space that takes so much of the time is named."""
NAMED: Final = ("shards", "spaces", "principals")
LONG_MS: Final = 500
"""A piece of work that takes longer is named also if few clients waited for it."""


def slowness_row(answer: Any) -> dict[str, Any] | None:
    """What a node says of its last seconds, for --json; None if its release says nothing. answer: that of GetStatus."""
    if not answer.HasField("recent_work"):
        return None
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
    """What is wrong and what to do, if clients wait because nodes are busy. rows: of all nodes that tell."""
    slow = [row for row in rows if (row["p99_ms"] or 0) >= SLOW_MS]
    busy = [row for row in rows if row["busy_ms"] >= BUSY * row["window_ms"] > 0]
    if not slow or not busy:
        return None
    text = f"answers are slow: p99 {duration(max(row['p99_ms'] for row in slow))} on {_nodes(slow)}"
    busy = [row for row in slow if row in busy] or busy
    whose = "their time" if busy == slow else f"the time of {_nodes(busy)}"
    total_ms = sum(row["busy_ms"] for row in busy)
    if not any(row["documents"] for row in busy):
        return text, "operators see in moot status whose work that is"
    for kind, told in (("documents", _document), ("principals", _principal), ("spaces", _space)):
        name, spent_ms = _most(busy, kind)
        if spent_ms >= MAIN * total_ms:
            what, next_step = told(name, busy)
            return f"{text}; {min(100, round(100 * spent_ms / total_ms))} % of {whose} goes to {what}", next_step
    return (
        f"{text}; no document, space or user takes much of {whose}",
        "add nodes, or see which shards are busy: moot shards why",
    )


def waiting_answers(rows: Sequence[dict[str, Any]]) -> tuple[str, str] | None:
    """The same if clients wait although no node is busy for long."""
    slow = [row for row in rows if (row["p99_ms"] or 0) >= SLOW_MS]
    if not slow or any(row["busy_ms"] > IDLE * row["window_ms"] for row in rows) or any(long_work(rows)):
        return None
    text = f"answers were slow: p99 {duration(max(row['p99_ms'] for row in slow))} on {_nodes(slow)}; no node was busy for long"
    return text, "see whether they waited for a short flood, a disk, the network or an election: moot top"


def long_work(rows: Sequence[dict[str, Any]]) -> Iterator[tuple[str, str]]:
    """Single pieces of work for which a node let everybody else wait."""
    by_what: dict[tuple[str | None, str | None, bool], list[dict[str, Any]]] = {}
    for row in rows:
        longest = row["longest"]
        if longest is not None and longest["ms"] >= LONG_MS:
            by_what.setdefault((longest["name"], longest["principal"], longest["reads"]), []).append(row)
    for (name, principal, reads), where in by_what.items():
        took = duration(max(row["longest"]["ms"] for row in where))
        if name is None:
            yield f"{_nodes(where)} served nobody else for {took}", "operators see in moot status what it was"
            continue
        whose = principal or "several"
        what = f"a read of {whose} from" if reads else f"a message of {whose} to"
        yield f"{_nodes(where)} served nobody else for {took}: {what} {name}", _bound(name, reads)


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
    return f"{name}{_by(most['principal'], most['reads'])}", _bound(name, most["reads"])


def _principal(name: str, rows: Sequence[dict[str, Any]]) -> tuple[str, str]:
    space, _ = _most(rows, "spaces")
    return f"what {name} sends and reads", f"see what it uses: moot space usage {space}"


def _space(name: str, rows: Sequence[dict[str, Any]]) -> tuple[str, str]:
    return f"the space {name}", f"see who uses it: moot space usage {name}"


def _by(principal: str | None, reads: bool) -> str:
    if principal is None:
        return ", read by several" if reads else ", sent by several"
    return f", {'read' if reads else 'sent'} by {principal}"


def _bound(name: str, reads: bool) -> str:
    space = name.partition("/")[0]
    if reads:
        return f"let its views show less, or divide it; who reads it: moot space usage {space}"
    less = f"let its handlers do less (moot space errors {space}), or bound them"
    return f"{less}: moot space settings {space} --set steps_max=100000"
