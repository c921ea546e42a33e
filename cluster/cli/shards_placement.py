"""`moot shards why`, `freeze`, `thaw`: explains and stops the automatic placement of replicas and leaders."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from cluster.cli.output import changing, command, if_json, out, say, state, table, wants_json
from cluster.cli.reach import Cluster, run
from cluster.cli.shards import tell_lost_quorums
from cluster.command_errors import CommandFailed, Exit
from cluster.errors import NotLeader
from cluster.overview.leader import lost_quorums
from cluster.overview.rows import row_of
from cluster.overview.words import counted, duration, numbers

Wanted = Annotated[
    int | None, typer.Argument(help="Only this shard, by its number in `moot shards list`.", min=0, metavar="SHARD")
]


def summary(row: dict[str, Any]) -> str:
    """The moves in progress and the waiting shards, on one line; empty if there are none."""
    if row["standstill"]:
        return f"nothing moves by itself: {row['standstill']}"
    if not row["moves_running"] and not row["shards"]:
        return ""
    parts = [counted(row["moves_running"], "replica moves", "replicas move")] if row["moves_running"] else []
    for name in ("dividing", "waiting", "blocked", "busy", "frozen", "unknown"):
        count = sum(each["state"] == name for each in row["shards"])
        if count:
            parts.append(f"{counted(count, 'shard')} {name}")
    if row["remaining_ms"] is not None:
        parts.append(f"about {duration(row['remaining_ms'])} to go")
    return ", ".join(parts) if parts else ""


@command
def why(cluster: Cluster, shard: Wanted = None) -> Exit:
    """Show which shards are moved or split automatically, and why.

    Each listed shard has one of these states. All other shards are as they should be.

    - moving: a replica or the leadership moves to another node.
    - dividing: the shard is being split, because it is too large or too busy, or because of `moot shards split`.
    - waiting: it will move by itself, later.
    - blocked: it can move only after somebody helps.
    - busy: it has more load than one shard should have, and a split would not help.
    - frozen: see `moot shards freeze`.
    - unknown: its leader has not reported, or it has no leader.

    Exit codes: 0 all shards are as they should be, or only busy. 1 a shard is in another state. 3 the leader of shard 0 does
    not answer. 4 no such shard.

    Example: moot shards why 3
    """
    try:
        answer = cluster.ask("ExplainPlacement", **({} if shard is None else {"shard_id": shard}))
    except NotLeader as error:
        raise CommandFailed(
            error.message,
            state="nothing was asked to change",
            next_step="shard 0 has no leader: moot shards list shows who is missing, and what can be done",
            code=Exit.UNREACHABLE,
            reason="NO_LEADER",
        ) from error
    row = row_of(answer)
    if_json(row)
    _print(row, shard)
    if not wants_json() and any(each["state"] == "unknown" for each in row["shards"]):
        tell_lost_quorums([each for each in run(lost_quorums(cluster.places)) if shard in (None, each["shard"])])
    troubled = any(each["state"] != "busy" for each in row["shards"])
    return Exit.NO if troubled or (shard is None and not row["settled"]) else Exit.DONE


def _print(row: dict[str, Any], shard: int | None) -> None:
    if row["standstill"]:
        say(f"nothing moves by itself: {row['standstill']}", "yellow")
    if not row["shards"]:
        if shard is None and not row["standstill"] and not row["settled"]:
            say("replicas are unevenly spread, and will move once no node has changed for a while")
        elif not row["standstill"]:
            what = "every replica is" if shard is None else f"every replica of shard {shard} is"
            say(f"{what} where it should be", hint=f"{row['controller']} decides")
    else:
        shown = table(">shard", "", "why", ">for", ">lacks")
        for each in row["shards"]:
            since = None if each["moving_ms"] is None else duration(each["moving_ms"])
            shown.add(each["shard"], state(each["state"]), each["why"], since, each["lag_entries"])
        out.print(shown)
        line = summary(row)
        if line:
            say(f"\n{line}", hint=f"{row['controller']} decides")
    for node in row["nodes"]:
        if shard is None and node["why"]:
            say(f"{node['node_id']}: {node['why']}", "dim")


@changing("moot shards why")
def freeze(cluster: Cluster, shard: Wanted = None) -> None:
    """Stop automatic moves of replicas and leaders, for all shards or for one.

    Use it while you work on the cluster, or to keep a shard where you moved it by hand. `moot shards thaw` ends it. Moves that
    have begun stop where they are: a learner keeps receiving the log and gets no vote. Elections continue. The replicas of a
    dead node are not rebuilt, so do not forget to thaw.

    Exit codes: 0 frozen now, or before. 3 no node answers. 4 no such shard.

    Example: moot shards freeze 3
    """
    _set(shard, True, cluster)


@changing("moot shards why")
def thaw(cluster: Cluster, shard: Wanted = None) -> None:
    """Allow automatic moves of replicas and leaders again.

    Without a shard it ends a freeze of all shards. A shard that was frozen by its number stays frozen until it is named.

    Exit codes: 0 thawed now, or before. 3 no node answers. 4 no such shard.

    Example: moot shards thaw
    """
    _set(shard, False, cluster)


def _set(shard: int | None, frozen: bool, cluster: Cluster) -> None:
    fields: dict[str, Any] = {} if shard is None else {"shard_id": shard}
    answer = cluster.ask("FreezePlacement", frozen=frozen, **fields)
    if_json(row_of(answer))
    what = "every shard" if shard is None else f"shard {shard}"
    say(f"{what} {'stands still' if frozen else 'may move by itself'}{'' if answer.changed else ', as before'}")
    if not frozen and (answer.frozen or answer.frozen_shards):
        rest = "everything" if answer.frozen else numbers(answer.frozen_shards)
        say(f"still frozen: {rest}", "yellow")
