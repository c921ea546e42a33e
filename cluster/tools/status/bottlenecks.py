"""Detects bottlenecks other than node failures and CPU load: disks, the network, failing code, workers and clients.

Each detector takes the nodes' statistics for the last 30 seconds (`slowness_row`) and yields pairs of a problem and a next
step.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from cluster.foundation.humanize import counted, duration
from cluster.foundation.suggestions import moot

SYNC_MS_MAX: Final = 100
"""The same threshold as in the alert MootDiskSlow. A healthy disk takes at most a tenth of this."""
SYNCS_MIN: Final = 5
RESENT_SHARE_MAX: Final = 0.03
RESENT_MIN: Final = 10
"""Every network retransmits a few packets, even if only their acknowledgement was late."""
DEPLOYED_LATELY_MS: Final = 3_600_000
BEHIND_MS_MAX: Final = 15_000
HELD_SHARE_MAX: Final = 0.5
"""The fraction of its stream or watch limit at which a principal is reported."""
SHOWN_MAX: Final = 5

Rows = Sequence[Mapping[str, Any]]
Bottlenecks = Iterator[tuple[str, str]]


def slow_disks(rows: Rows) -> Bottlenecks:
    """Report nodes with high fsync latency."""
    for row in rows:
        if row["syncs"] >= SYNCS_MIN and row["sync_ms"] >= SYNC_MS_MAX:
            name = row["node_id"]
            text = f"{name}: its disk is slow: a sync takes {duration(row['sync_ms'])}"
            yield text, f"check what else writes to that disk; if the disk is failing: {moot('node drain', name)}"


def lost_packets(rows: Rows) -> Bottlenecks:
    """Report packet loss between nodes. Only responding nodes count, because every packet to a dead node is lost."""
    telling = {row["node_id"] for row in rows}
    lossy = [
        (frozenset((row["node_id"], each["peer"])), each)
        for row in rows
        for each in row["packets"]
        if each["peer"] in telling and each["resent"] >= max(RESENT_MIN, RESENT_SHARE_MAX * each["sent"])
    ]

    if not lossy:
        return
    links = {link for link, _ in lossy}
    share = sum(each["resent"] for _, each in lossy) / sum(each["sent"] for _, each in lossy)
    resent = f"{round(100 * share)} % are retransmitted"

    if len(common := frozenset.intersection(*links)) == 1:
        (name,) = common
        others = ", ".join(sorted(frozenset.union(*links) - common))
        text = f"the network loses packets between {name} and {others}: {resent}"
        yield text, f"check the network of {name}; until it is fixed: {moot('node drain', name)}"
    else:
        names = sorted(frozenset.union(*links))
        text = f"the network loses packets between {', '.join(names[:-1])} and {names[-1]}: {resent}"
        yield text, "check the network between them"


def failing_code(rows: Rows) -> Bottlenecks:
    """Report spaces whose code fails. All replicas see the same failures, so the nodes' counts are not summed."""
    most: dict[str, dict[str, Any]] = {}
    for each in sorted([each for row in rows for each in row["failures"]], key=lambda each: -each["count"]):
        most.setdefault(each["space"], each)
    for space, each in list(most.items())[:SHOWN_MAX]:
        where = f", last in {each['handler']}" if each["handler"] else ""
        text = f"the code of {space} has failed {counted(each['count'], 'time')} recently{where}"
        next_step = moot("space errors", space)
        if each["replaced_ago_ms"] is not None and each["replaced_ago_ms"] <= DEPLOYED_LATELY_MS:
            text += f"; it was deployed {duration(each['replaced_ago_ms'])} ago"
            next_step += f"; if the deployment is the cause: {moot('space rollback', space)}"
        yield text, next_step


def workers_added_up(rows: Rows) -> list[dict[str, Any]]:
    """Return one row for the workers of each principal in each space, ordered by decreasing lag."""
    parts: dict[tuple[str, str], list[dict[str, Any]]] = {}
    for row in rows:
        for each in row["workers"]:
            parts.setdefault((each["space"], each["principal"]), []).append(each)
    added = [
        {
            "space": space,
            "principal": principal,
            **{name: sum(each[name] for each in reports) for name in ("in_work", "documents_waiting")},
            **{name: max(each[name] for each in reports) for name in ("oldest_ms", "behind_ms")},
        }
        for (space, principal), reports in parts.items()
    ]
    return sorted(added, key=lambda each: (-each["behind_ms"], -each["oldest_ms"], each["space"], each["principal"]))


def slow_workers(rows: Rows) -> Bottlenecks:
    """Report workers with a backlog of asks. A principal without leases is skipped, because it may be a human user."""
    behind = [each for each in workers_added_up(rows) if each["in_work"] and each["behind_ms"] >= BEHIND_MS_MAX]
    for each in behind[:SHOWN_MAX]:
        text = (
            f"the workers of {each['principal']} have not kept up with {each['space']} for {duration(each['behind_ms'])}: "
            f"they hold {counted(each['in_work'], 'ask')}, the oldest for {duration(each['oldest_ms'])}, "
            f"and more are waiting in {counted(each['documents_waiting'], 'document')}"
        )
        yield text, "check their output for what is blocking them, or start more workers"


def hoarding_clients(rows: Rows) -> Bottlenecks:
    """Report principals that use a large share of their stream or watch limit on a node, which usually indicates a leak."""
    for row in rows:
        for each in row["clients"]:
            who = each["principal"]
            where = row["node_id"]
            if each["streams"] >= HELD_SHARE_MAX * row["streams_max"]:
                text = f"{who} has {each['streams']:,} sessions and other streams open on {where} (max {row['streams_max']:,})"
                yield text, "check that the client closes them; if it needs this many, raise principal_streams_max"
            elif each["watches"] >= HELD_SHARE_MAX * row["watches_max"] * max(1, each["streams"]):
                text = f"{who} has {each['watches']:,} watches open on {where} (max {row['watches_max']:,} per session)"
                yield text, "check that the client closes them"
