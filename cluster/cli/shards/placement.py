"""`moot shards why`, `freeze`, `thaw`: explains, pauses and resumes the automatic placement of replicas and leaders."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from cluster.cli.cluster_calls import Cluster, run
from cluster.cli.output import changing, command, if_json, out, say, state, table, wants_json
from cluster.cli.selection import with_selection
from cluster.cli.shards.commands import tell_lost_quorums
from cluster.errors import NotLeader
from cluster.foundation.command_errors import CommandFailed, Exit
from cluster.foundation.humanize import counted, duration, numbers
from cluster.tools.rpc.leader import lost_quorums
from cluster.tools.rpc.rows import row_of

OptionalShard = Annotated[
    int | None,
    typer.Argument(help="Shard number, as shown by `moot shards list`. Default: all shards.", min=0, metavar="SHARD"),
]


def summary(row: dict[str, Any]) -> str:
    """Summarize the running moves and the waiting shards on one line. Returns "" if there are none."""
    if row["standstill"]:
        return f"automatic moves are paused: {row['standstill']}"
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
def why(cluster: Cluster, shard: OptionalShard = None) -> Exit:
    """Show which shards are being moved or split automatically, and why.

    Shards that need no action are not listed. Each listed shard is in one of these states:

    - moving: a replica or the leadership is moving to another node.
    - dividing: the shard is being split because of its size or load, or by `moot shards split`.
    - waiting: the shard will move automatically later.
    - blocked: the shard cannot move without operator action.
    - busy: the shard is overloaded, and a split would not help.
    - frozen: automatic moves are paused by `moot shards freeze`.
    - unknown: the shard has no leader, or its leader has not reported.

    In a cluster that spans regions, naming a shard also shows where its calls come from, and their latency with each voter as
    the leader. Leadership moves to a voter that is clearly better.

    Exit codes: 0 no shard is listed, except busy ones. 1 a shard is in another state. 3 the leader of shard 0 is unreachable. 4
    no such shard.

    Example: moot shards why 3
    """
    try:
        answer = cluster.ask("ExplainPlacement", **({} if shard is None else {"shard_id": shard}))
    except NotLeader as error:
        raise CommandFailed(
            error.message,
            state="nothing changed",
            next_step="shard 0 has no leader: `moot shards list` shows the missing nodes and what to do",
            code=Exit.UNREACHABLE,
            reason="NO_LEADER",
        ) from error

    row = row_of(answer)
    row["standstill"] = row["standstill"] and with_selection(row["standstill"])
    for each in row["shards"]:
        each["why"] = each["why"] and with_selection(each["why"])
    if_json(row)
    _print(row, shard)

    if not wants_json() and any(each["state"] == "unknown" for each in row["shards"]):
        tell_lost_quorums([each for each in run(lost_quorums(cluster.routes)) if shard in (None, each["shard"])])
    troubled = any(each["state"] != "busy" for each in row["shards"])
    return Exit.NO if troubled or (shard is None and not row["settled"]) else Exit.DONE


def _print(row: dict[str, Any], shard: int | None) -> None:
    if row["standstill"]:
        say(f"automatic moves are paused: {row['standstill']}", "yellow")
    if not row["shards"]:
        if shard is None and not row["standstill"] and not row["settled"]:
            say("replicas are unevenly spread, and will be rebalanced once the set of nodes is stable")
        elif not row["standstill"]:
            subject = "every replica is" if shard is None else f"every replica of shard {shard} is"
            say(f"{subject} where it should be", hint=f"{row['controller']} decides")
    else:
        grid = table(">shard", "", "why", ">for", ">lag")
        for each in row["shards"]:
            since = None if each["moving_ms"] is None else duration(each["moving_ms"])
            grid.add(each["shard"], state(each["state"]), each["why"], since, each["lag_entries"])
        out.print(grid)
        line = summary(row)
        if line:
            say(f"\n{line}", hint=f"{row['controller']} decides")

    if row["callers"]:
        say(row["callers"], "dim")
    for node in row["nodes"]:
        if shard is None and node["why"]:
            say(f"{node['node_id']}: {node['why']}", "dim")


@changing("moot shards why")
def freeze(cluster: Cluster, shard: OptionalShard = None) -> None:
    """Pause automatic moves of replicas and leaders, for one shard or for all.

    Use this while you work on the cluster, or to keep a shard where you placed it manually. Moves in progress are suspended: a
    learner keeps receiving the log but is not promoted. Elections still happen. The replicas of a dead node are not rebuilt, so
    remember to run `moot shards thaw`.

    Exit codes: 0 frozen, or already frozen. 3 no node is reachable. 4 no such shard.

    Example: moot shards freeze 3
    """
    _set(shard, True, cluster)


@changing("moot shards why")
def thaw(cluster: Cluster, shard: OptionalShard = None) -> None:
    """Resume automatic moves of replicas and leaders.

    Without a shard number, this ends the cluster-wide freeze. A shard that was frozen individually must be thawed individually.

    Exit codes: 0 thawed, or not frozen. 3 no node is reachable. 4 no such shard.

    Example: moot shards thaw
    """
    _set(shard, False, cluster)


def _set(shard: int | None, frozen: bool, cluster: Cluster) -> None:
    fields: dict[str, Any] = {} if shard is None else {"shard_id": shard}
    answer = cluster.ask("FreezePlacement", frozen=frozen, **fields)
    if_json(row_of(answer))
    subject = "every shard" if shard is None else f"shard {shard}"
    say(f"{subject} {'is frozen' if frozen else 'can move automatically'}{'' if answer.changed else ', as before'}")
    if not frozen and (answer.frozen or answer.frozen_shards):
        rest = "everything" if answer.frozen else numbers(answer.frozen_shards)
        say(f"still frozen: {rest}", "yellow")
