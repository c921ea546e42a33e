"""The data behind `moot top`: the nodes' recent load statistics from `moot status`, summed over the cluster."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, Final

from cluster.errors import ClusterError
from cluster.tools.rpc.calls import NodeRoute, ask_all
from cluster.tools.rpc.gateways import gateways
from cluster.tools.status.bottlenecks import workers_added_up
from cluster.tools.status.latency_attribution import slowness_row

KINDS: Final = ("shards", "spaces", "documents", "principals")
SHOWN_MAX: Final = 8
TIMEOUT_S: Final = 10.0
"""Generous, because a busy node responds slowly and is the one that matters most."""


async def busy_data(addresses: Sequence[NodeRoute]) -> dict[str, Any]:
    """Return the output of `moot top --json`. Raises Unreached, or the error with which the cluster rejected the caller."""
    answers = await ask_all(await gateways(addresses), "GetStatus", timeout_s=TIMEOUT_S)
    silent = sorted(node for node, answer in answers.items() if isinstance(answer, ClusterError))
    rows = [slowness_row(answer) for answer in answers.values() if not isinstance(answer, ClusterError)]
    return {**added_up([row for row in rows if row is not None]), "silent": silent}


def added_up(rows: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Merge the `slowness_row` of each node. Load is expressed as a fraction of one core."""
    window_ms = max([row["window_ms"] for row in rows], default=0)
    totals: dict[str, Any] = {
        "window_ms": window_ms,
        "named": any(row["streams_max"] for row in rows),  # nodes report the limit only along with the names
        "nodes": sorted(map(_node_row, rows), key=lambda row: -row["busy"]),
    }

    for kind in KINDS:
        spent: dict[str, list[Mapping[str, Any]]] = {}
        for row in rows:
            for each in row[kind]:
                spent.setdefault(each["name"], []).append(each)
        named = [_named_row(name, parts, window_ms) for name, parts in spent.items()]
        totals[kind] = sorted(named, key=lambda row: (-row["busy"], row["name"]))[:SHOWN_MAX]

    more = {
        "handlers": _handlers(rows, window_ms),
        "paused": _paused(rows),
        "workers": workers_added_up(rows),
        "clients": _clients(rows),
    }
    return totals | {kind: listed[:SHOWN_MAX] for kind, listed in more.items()}


def _handlers(rows: Sequence[Mapping[str, Any]], window_ms: float) -> list[dict[str, Any]]:
    """Return the load of each handler. `each_ms` is the mean duration of one call."""
    spent_ms: defaultdict[str, float] = defaultdict(float)
    calls: Counter[str] = Counter()
    for row in rows:
        for each in row["handlers"]:
            name = f"{each['space']} {each['handler']}"
            spent_ms[name] += each["ms"]
            calls[name] += each["calls"]
    return [
        {"name": name, "busy": _share(ms, window_ms), "each_ms": round(ms / calls[name], 3)}
        for name, ms in sorted(spent_ms.items(), key=lambda one: (-one[1], one[0]))
    ]


def _paused(rows: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Return the recent pauses of each document and handler. `now_on` lists the nodes on which it is paused now."""
    found: dict[tuple[str, str], dict[str, Any]] = {}
    for row in rows:
        for each in row.get("paused", ()):
            empty = {"name": each["document"], "handler": each["handler"], "pauses": 0, "now_on": []}
            merged = found.setdefault((each["document"], each["handler"]), empty)
            merged["pauses"] += each["pauses"]
            if each["now"]:
                merged["now_on"].append(row["node_id"])
    return sorted(found.values(), key=lambda each: (not each["now_on"], -each["pauses"], each["name"]))


def _clients(rows: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Return the open streams and watches of each principal, in decreasing order."""
    streams: Counter[str] = Counter()
    watches: Counter[str] = Counter()
    for row in rows:
        for each in row["clients"]:
            streams[each["principal"]] += each["streams"]
            watches[each["principal"]] += each["watches"]
    return [{"name": name, "streams": streams[name], "watches": watches[name]} for name, _ in (streams + watches).most_common()]


def _named_row(name: str, parts: Sequence[Mapping[str, Any]], window_ms: float) -> dict[str, Any]:
    """Merge the per-node `parts` for one name. A document's row also has its main principal, and whether the work was reads."""
    most = max(parts, key=lambda each: each["ms"])
    whose = {field: most[field] for field in ("principal", "reads") if field in most}
    return {"name": name, "busy": _share(sum(each["ms"] for each in parts), window_ms), **whose}


def _node_row(row: Mapping[str, Any]) -> dict[str, Any]:
    """Return the summary of one node. `resent` is its retransmission rate for packets to other nodes."""
    sent = sum(each["sent"] for each in row["packets"])
    return {
        "name": row["node_id"],
        "busy": _share(row["busy_ms"], row["window_ms"]),
        "calls_per_second": round(1000 * row["calls"] / row["window_ms"], 1) if row["window_ms"] else 0.0,
        "p99_ms": row["p99_ms"],
        "sync_ms": row["sync_ms"],
        "resent": round(sum(each["resent"] for each in row["packets"]) / sent, 4) if sent else None,
    }


def _share(spent_ms: float, window_ms: float) -> float:
    return round(spent_ms / window_ms, 4) if window_ms else 0.0
