"""What hinders clients while all nodes are alive and have time: disks, the network, code, workers and other clients.

Each function takes what the nodes tell of their last 30 seconds (`slowness_row`), and gives what is wrong with what to do.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from cluster.overview.words import counted, duration

SYNC_MS_MAX: Final = 100
"""As the alert MootDiskSlow has it. Disks that are well take a tenth of this at most."""
SYNCS_MIN: Final = 5
RESENT_SHARE_MAX: Final = 0.03
RESENT_MIN: Final = 10
"""A few packets are sent again in any network, also when only their confirmation is late."""
DEPLOYED_LATELY_MS: Final = 3_600_000
BEHIND_MS_MAX: Final = 15_000
HELD_SHARE_MAX: Final = 0.5
"""Of the streams or watches that a principal may have."""
SHOWN_MAX: Final = 5

Rows = Sequence[Mapping[str, Any]]
Told = Iterator[tuple[str, str]]


def slow_disks(rows: Rows) -> Told:
    """Nodes that wait long for their disks."""
    for row in rows:
        if row["syncs"] >= SYNCS_MIN and row["sync_ms"] >= SYNC_MS_MAX:
            name = row["node_id"]
            text = f"{name}: its disk is slow: a sync takes {duration(row['sync_ms'])}"
            yield text, f"see what else writes there; if the disk is failing: moot node drain {name}"


def lost_packets(rows: Rows) -> Told:
    """Links between nodes that lose packets. Only nodes that tell count: what is sent to a dead one is all lost."""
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
    resent = f"{round(100 * share)} % are sent again"
    if len(common := frozenset.intersection(*links)) == 1:
        (name,) = common
        others = ", ".join(sorted(frozenset.union(*links) - common))
        text = f"the network loses packets between {name} and {others}: {resent}"
        yield text, f"check the network of {name}; until it is well: moot node drain {name}"
    else:
        names = sorted(frozenset.union(*links))
        text = f"the network loses packets between {', '.join(names[:-1])} and {names[-1]}: {resent}"
        yield text, "check the network between them"


def failing_code(rows: Rows) -> Told:
    """Spaces whose code fails. All replicas of a shard see the same failures, so those of the nodes are not added up."""
    most: dict[str, dict[str, Any]] = {}
    for each in sorted([each for row in rows for each in row["failures"]], key=lambda each: -each["count"]):
        most.setdefault(each["space"], each)
    for space, each in list(most.items())[:SHOWN_MAX]:
        where = f", last in {each['handler']}" if each["handler"] else ""
        text = f"the code of {space} has failed {counted(each['count'], 'time')} lately{where}"
        next_step = f"moot space errors {space}"
        if each["replaced_ago_ms"] is not None and each["replaced_ago_ms"] <= DEPLOYED_LATELY_MS:
            text += f"; it was deployed {duration(each['replaced_ago_ms'])} ago"
            next_step += f"; if the deployment did it: moot space rollback {space}"
        yield text, next_step


def workers_added_up(rows: Rows) -> list[dict[str, Any]]:
    """One row for the workers of each principal in each space, those that are furthest behind first."""
    parts: dict[tuple[str, str], list[dict[str, Any]]] = {}
    for row in rows:
        for each in row["workers"]:
            parts.setdefault((each["space"], each["principal"]), []).append(each)
    added = [
        {
            "space": space,
            "principal": principal,
            **{name: sum(each[name] for each in told) for name in ("in_work", "documents_waiting")},
            **{name: max(each[name] for each in told) for name in ("oldest_ms", "behind_ms")},
        }
        for (space, principal), told in parts.items()
    ]
    return sorted(added, key=lambda each: (-each["behind_ms"], -each["oldest_ms"], each["space"], each["principal"]))


def slow_workers(rows: Rows) -> Told:
    """Workers that let questions wait. Without any in work it may be a person who is asked, and people take their time."""
    behind = [each for each in workers_added_up(rows) if each["in_work"] and each["behind_ms"] >= BEHIND_MS_MAX]
    for each in behind[:SHOWN_MAX]:
        text = (
            f"the workers of {each['principal']} have not kept up with {each['space']} for {duration(each['behind_ms'])}: "
            f"they have {counted(each['in_work'], 'question')}, the oldest for {duration(each['oldest_ms'])}, "
            f"and more wait in {counted(each['documents_waiting'], 'document')}"
        )
        yield text, "see in their output what they wait for, or start more of them"


def hoarding_clients(rows: Rows) -> Told:
    """Principals that hold much of what they may have at a node. Mostly a program opens and does not close."""
    for row in rows:
        for each in row["clients"]:
            who, where = each["principal"], row["node_id"]
            if each["streams"] >= HELD_SHARE_MAX * row["streams_max"]:
                text = f"{who} has {each['streams']:,} sessions and other streams open at {where}, of {row['streams_max']:,}"
                yield text, "see whether its program closes them; if it needs so many, raise principal_streams_max"
            elif each["watches"] >= HELD_SHARE_MAX * row["watches_max"] * max(1, each["streams"]):
                text = f"{who} has {each['watches']:,} watches open at {where}; a session may have {row['watches_max']:,}"
                yield text, "see whether its program closes them"
