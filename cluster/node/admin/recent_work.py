"""Reports a node's recent load, its call latency and the likely causes, as part of AdminService.GetStatus.

Invariant: only operators see the names of documents, handlers and users. Other callers see no more than the metrics reveal.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import asdict
from functools import partial
from heapq import nlargest
from typing import Final

from cluster.foundation.access import Role
from cluster.ids import DocumentId, Name, Principal
from cluster.node.admin.context import AdminContext, Row
from cluster.node.core.clients.streams import WATCHES_PER_STREAM_MAX
from cluster.node.core.node_core import NodeCore
from cluster.node.transport.tcp_local import SILENCE_MS_MAX
from cluster.shard.accounting.recent_work import SLICE_S, SLICES, Part, Summary
from cluster.shard.proposals.asks import Asks, Progress, QueueName

SHOWN_MAX: Final = 5
HANDLERS_SHOWN_MAX: Final = 10
SLOWEST: Final = 0.99
MEDIAN: Final = 0.5
HANGS_AFTER_MS: Final = SILENCE_MS_MAX + 2_000
"""By this time, connections to an unresponsive machine have timed out, so a peer that is still connected has a hung process."""


def recent_work(context: AdminContext, caller: str) -> Row:
    """Return the `recent_work` field of GetStatus."""
    summary = context.core.context.work.summary()
    now_ms = context.monotonic_ms()
    wall_ms = context.wall_ms()
    calls, p99_ms = context.times.percentile(SLOWEST, now_ms)
    syncs, sync_ms = context.loop.sync_times.percentile(MEDIAN, now_ms)
    report: Row = {
        "window_ms": round(summary.window_s * 1000),
        "busy_ms": round(summary.busy_s * 1000),
        "calls": calls,
        "p99_ms": p99_ms,
        "syncs": syncs,
        "sync_ms": sync_ms,
        "packets": [{"peer": peer, **each._asdict()} for peer, each in context.packets.recent(now_ms / 1000).items()],
        "peers_hanging": _hanging(context, now_ms),
    }

    access = context.core.metadata.current.access
    sees_names = not access.secure or access.allows(Principal.parse(caller), Role.OPERATOR)
    report["failures"] = list(_failures(context, wall_ms, sees_names=sees_names))
    looping = [(each.document, {"hops": each.hops}) for each in context.core.context.chains.looping()]
    report["looping"] = _some_per_space(looping, sees_names=sees_names)
    report["backing_off"] = _some_per_space(_backing_off(context.core, sees_names=sees_names), sees_names=sees_names)
    report["stalled_asks"] = _some_per_space(_stalled_asks(context.core, wall_ms, sees_names=sees_names), sees_names=sees_names)

    if summary.longest is not None:
        took_s, part = summary.longest
        report["longest"] = _document_row(part, took_s) if sees_names else {"ms": took_s * 1000}
    if sees_names:
        report["documents"] = [_whose(summary, name, took_s) for name, took_s in summary.most(lambda part: part[0], SHOWN_MAX)]
        report["spaces"] = [_row(name, took_s) for name, took_s in summary.most(lambda part: part[0][0], SHOWN_MAX)]
        report["shards"] = _shards(context, summary)
        report["principals"] = [_row(name, took_s) for name, took_s in summary.most(lambda part: part[1], SHOWN_MAX)]
        report["handlers"] = _handlers(summary)
        report["paused"] = _paused(context.core, summary)
        report["workers"] = _workers(context.core, wall_ms)
        report |= {"clients": _clients(context), "streams_max": context.streams_max, "watches_max": WATCHES_PER_STREAM_MAX}
    return report


def workers_at_work(core: NodeCore, wall_ms: float) -> dict[QueueName, Progress]:
    """Return the progress of each worker queue, summed over the shards that this node leads."""
    found: dict[QueueName, Progress] = {}
    for asks, time_ms in _dispatchers(core, wall_ms):
        for name, progress in asks.progress(time_ms).items():
            found.setdefault(name, Progress()).add(progress)
    return found


def _workers(core: NodeCore, wall_ms: float) -> list[Row]:
    latest = nlargest(SHOWN_MAX, workers_at_work(core, wall_ms).items(), key=lambda one: (one[1].behind_ms, one[1].oldest_ms))
    return [
        {"space": space, "principal": principal, **{name: round(value) for name, value in asdict(progress).items()}}
        for (space, principal), progress in latest
    ]


def _clients(context: AdminContext) -> list[Row]:
    """Return the principals with the most streams and the most watches."""
    streams = Counter(context.streams())
    watches = context.core.clients.streams.watches_held()
    most = dict([*streams.most_common(SHOWN_MAX), *watches.most_common(SHOWN_MAX)])
    return [{"principal": principal, "streams": streams[principal], "watches": watches[principal]} for principal in most]


def _hanging(context: AdminContext, now_ms: float) -> list[str]:
    expected_ms = context.core.liveness.expected_ms
    return [peer for peer in context.versions() if expected_ms(peer) > 0 and now_ms - expected_ms(peer) > HANGS_AFTER_MS]


def _failures(context: AdminContext, wall_ms: float, *, sees_names: bool) -> Iterator[Row]:
    """Yield the recent handler failures per space. Recency is based on command time, so log replay reports no old ones."""
    recent = [each for each in context.handler_failures if wall_ms - each.time_ms < SLICES * SLICE_S * 1000]
    last = {each.document.space: each for each in recent}
    for name, count in Counter([each.document.space for each in recent]).most_common(SHOWN_MAX):
        space = context.core.metadata.find_space(name)
        replaced_ms = math.inf
        if space is not None and space.deployments > 1 and not space.is_rolled_back:
            replaced_ms = space.deployed_ms
        yield {
            "space": name,
            "count": count,
            "handler": _handler(last[name].channel) if sees_names else "",
            "replaced_ago_ms": max(0, round(wall_ms - replaced_ms)) if replaced_ms <= last[name].time_ms else None,
        }


def _backing_off(core: NodeCore, *, sees_names: bool) -> Iterator[tuple[Name, Row]]:
    """Yield the documents that are backing off, those with the most failures first."""
    for each in sorted(
        core.context.scheduler.backoffs.current(core.context.scheduler.clock()), key=lambda each: -each.failures
    ):
        cause = each.cause if sees_names else ""
        yield each.document, {"cause": cause, "failures": each.failures, "delay_ms": math.ceil(each.delay_ms)}


def _dispatchers(core: NodeCore, wall_ms: float) -> Iterator[tuple[Asks, float]]:
    """Yield the `Asks` of the shards that this node leads, each with its shard's current time."""
    for replica in core.replicas.values():
        if (asks := replica.leader_tasks.find(Asks)) is not None:
            yield asks, max(wall_ms, replica.time_ms)


def _stalled_asks(core: NodeCore, wall_ms: float, *, sees_names: bool) -> Iterator[tuple[Name, Row]]:
    """Yield the stalled asks of the shards that this node leads, the oldest first."""
    stalled = [each for asks, time_ms in _dispatchers(core, wall_ms) for each in asks.find_stalled(time_ms)]
    for each in sorted(stalled, key=lambda each: -each.waiting_ms):
        principal = each.principal if sees_names else ""
        yield each.document, {"principal": principal, "waiting_ms": round(each.waiting_ms), "attempts": each.attempts}


def _some_per_space(documents: Iterable[tuple[Name, Row]], *, sees_names: bool) -> list[Row]:
    """Return the rows of a few documents in each of a few spaces, so that one space cannot displace the others."""
    spaces: dict[str, list[Row]] = {}
    for (space, key), details in documents:
        rows = spaces.setdefault(space, [])
        if len(rows) < SHOWN_MAX:
            rows.append({"space": space, "document": str(DocumentId(space, key)) if sees_names else "", **details})
    return [row for space in sorted(spaces)[:SHOWN_MAX] for row in spaces[space]]


def _handlers(found: Summary) -> list[Row]:
    longest = nlargest(HANDLERS_SHOWN_MAX, found.handlers.items(), key=lambda one: one[1])
    return [
        {"space": space, "handler": _handler(channel), "ms": took_s * 1000, "calls": calls}
        for (space, channel), (took_s, calls) in longest
        if calls  # readers divide by it, and the first call may still be paused
    ]


def _paused(core: NodeCore, found: Summary) -> list[Row]:
    """Return the documents that are paused now, followed by those that were paused most often."""
    now = {(busy.id, busy.channel) for busy in core.context.scheduler.busy}
    now |= {(load.id, "-load") for load in core.context.cache_budget.loads}
    shown = nlargest(HANDLERS_SHOWN_MAX, {*now, *found.pauses}, key=lambda each: (each in now, found.pauses[each], each))
    return [
        {
            "document": str(DocumentId(*name)),
            "handler": _handler(channel),
            "pauses": found.pauses[name, channel],
            "now": (name, channel) in now,
        }
        for name, channel in shown
    ]


def _handler(channel: str) -> str:
    """Return a channel's display name. Built-in channels are empty or begin with a hyphen."""
    return channel if channel[:1].isalpha() else f"({channel.removeprefix('-') or 'create'})"


def _shards(context: AdminContext, found: Summary) -> list[Row]:
    spent_s = dict(found.most(partial(_shard, context), len(found.parts)))
    for shard, took_s in found.unnamed_s.items():
        spent_s[str(shard)] = spent_s.get(str(shard), 0.0) + took_s
    return [_row(name, took_s) for name, took_s in nlargest(SHOWN_MAX, spent_s.items(), key=lambda one: one[1])]


def _shard(context: AdminContext, part: Part) -> str:
    """Return the shard of a work item's document, or an empty string for lists and aggregates, which span all shards."""
    (space, key), _, _ = part
    return str(context.core.routing.shard_of(space, key)) if key else ""


def _row(name: str, took_s: float) -> Row:
    return {"name": name, "ms": took_s * 1000}


def _document_row(part: Part, took_s: float) -> Row:
    (space, key), principal, reads = part
    name = str(DocumentId(space, key)) if key else space  # lists and aggregates belong to a space
    return {**_row(name, took_s), "principal": principal, "reads": reads}


def _whose(found: Summary, name: tuple[str, str], took_s: float) -> Row:
    """Return a document's row, naming the principal that caused the majority of its work, if there is one."""
    parts = [(spent_s, part) for part, spent_s in found.parts.items() if part[0] == name]
    reads = 2 * sum(spent_s for spent_s, part in parts if part[2]) > took_s
    by_principal: dict[str, float] = {}
    for spent_s, (_, principal, _) in parts:
        by_principal[principal] = by_principal.get(principal, 0.0) + spent_s
    most = max(by_principal, key=lambda principal: by_principal[principal])
    return _document_row((name, most if 2 * by_principal[most] > took_s else "", reads), took_s)
