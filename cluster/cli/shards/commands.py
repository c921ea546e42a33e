"""`moot shards list`, `show`, `transfer`, `isolate`: the shards, their leaders and replicas, and leadership transfer."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Annotated, Any, Final

import typer
from rich.text import Text

from cluster.cli.cluster_calls import Cluster, run
from cluster.cli.output import changing, command, if_json, out, say, state, styled, suggest, table
from cluster.cli.status.commands import replicas_cell, shard_row
from cluster.errors import ClusterError
from cluster.foundation.command_errors import Exit, Unreachable
from cluster.foundation.humanize import numbers
from cluster.foundation.suggestions import moot
from cluster.tools.admin import isolation
from cluster.tools.rpc.calls import NodeRoute
from cluster.tools.rpc.gateways import gateways
from cluster.tools.rpc.leader import Lost, ShardLeader, lost_quorums, recovery_advice
from cluster.tools.rpc.rows import row_of, value_of
from cluster.tools.status.status import overview_data

TRANSFER_TIMEOUT_S: Final = 30.0

ShardNumber = Annotated[int, typer.Argument(help="Shard number, as shown by `moot shards list`.", min=0, metavar="SHARD")]


# list


@command
def list_(
    cluster: Cluster,
    halted: Annotated[
        bool, typer.Option("--halted", help="List only shards that have stopped applying commands on a node, with the cause.")
    ] = False,
) -> Exit:
    """List the shards with their leaders and replicas.

    Each shard is shown as its leader reports it. Shard 0 is the system shard. A non-voting replica is marked as a learner and
    is part of a move; see `moot shards show`. Shards are numbered in order of creation, not by hash range: after a split, the
    original shard keeps the lower half.

    Exit codes: 0 success. 1 some shards are halted (--halted). 3 no node is reachable.

    Example: moot shards list
    """
    if halted:
        return _list_halted(cluster.routes)

    rows, version = run(_best_rows(cluster))
    stopped = [] if all(row["leader"] for row in rows) else run(lost_quorums(cluster.routes))
    if_json({"shards": rows, "shard_map_version": version, "without_quorum": stopped})

    grid = table(">shard", "hashes", "leader", ">term", "replicas", ">committed", ">applied")
    for row in rows:
        leader = styled(row["leader"], "bold") if row["leader"] else styled("none", "red")
        span = "system shard" if row["shard"] == 0 else f"{row['hash_begin']:08x}-{row['hash_end'] - 1:08x}"
        grid.add(row["shard"], span, leader, row["term"], replicas_cell(row), row["commit_index"], row["applied_index"])
    out.print(grid)

    for row in rows:
        if row["split"]:
            say(f"\n{describe_split(row['shard'], row['split'])}", "yellow")
    tell_lost_quorums(stopped)
    return Exit.DONE


def describe_split(shard: int, split: dict[str, Any]) -> str:
    """Describe a planned split in one sentence."""
    return f"shard {shard} is being split at {split['at']:08x}: shard {split['child']} gets the upper range"


async def _best_rows(cluster: Cluster) -> tuple[list[dict[str, Any]], int]:
    """Return the most recent status of each shard, and the newest shard map version.

    The leader and progress come from the most up-to-date replica, and the hash range from the newest map.
    """
    answers = await cluster.ask_all("ListShards")
    best: dict[int, tuple[tuple[bool, int, int], Any]] = {}
    version = -1
    intervals = {}
    for node, listed in answers.items():
        if isinstance(listed, ClusterError):
            continue
        if listed.shard_map_version > version:
            version = listed.shard_map_version
            intervals = {each.shard_id: each for each in listed.shards}
        for shard in listed.shards:
            knowledge = (shard.leader == node, shard.term, shard.commit_index)
            if shard.shard_id not in best or knowledge > best[shard.shard_id][0]:
                best[shard.shard_id] = (knowledge, shard)

    by_map = ("hash_begin", "hash_end", "split")
    newest = {number: {name: value_of(each, name) for name in by_map} for number, each in intervals.items()}
    return [shard_row(best[number][1]) | newest[number] for number in sorted(newest)], max(version, 0)


def _list_halted(addresses: list[NodeRoute]) -> Exit:
    data = run(overview_data(addresses))
    if not data["reachable"]:
        raise Unreachable(next_step=data["next"])
    rows = data["halted"]
    if_json({"halted": rows})
    if not rows:
        say("no shard is halted on the nodes that answered")
    else:
        grid = table(">shard", "node", ">entry", ">offset", "document", "cause")
        for row in rows:
            grid.add(row["shard"], row["node_id"], row["raft_index"], row["offset"], row["document"], row["cause"])
        out.print(grid)
    return Exit.NO if rows else Exit.DONE


def tell_lost_quorums(lost: Sequence[Lost]) -> None:
    """Print the shards without a quorum, grouped by their missing nodes, with the suggested action."""
    by_missing: dict[tuple[str, ...], list[int]] = {}
    for each in lost:
        by_missing.setdefault(tuple(each["missing"]), []).append(each["shard"])
    for missing, shards in by_missing.items():
        say(f"\n{numbers(shards)}: no majority of the voters is alive, {', '.join(missing)} missing", "red")
        suggest(recovery_advice(missing))


# show


@command
def show(cluster: Cluster, shard: ShardNumber) -> Exit:
    """Show the replicas of a shard, their replication progress, and any move, split or transfer in progress.

    The data comes from the leader, or from the replica with the newest configuration if there is no leader.

    Exit codes: 0 success. 1 the shard has no leader now. 3 no node is reachable. 4 no such shard.

    Example: moot shards show 3
    """
    row = run(_configuration(cluster, shard))
    if_json(row)
    _print_configuration(row)
    return Exit.DONE if row["leader"] else Exit.NO


async def _configuration(cluster: Cluster, shard: int) -> dict[str, Any]:
    answers = await cluster.ask_all("GetShardConfiguration", shard_id=shard)
    responses = [answer for answer in answers.values() if not isinstance(answer, ClusterError)]
    if not responses:
        raise next((error for error in answers.values() if error.reason == "UNKNOWN_SHARD"), next(iter(answers.values())))
    return row_of(max(responses, key=lambda each: (each.leader == each.node_id, each.term, each.configuration_index)))


def _print_configuration(row: dict[str, Any]) -> None:
    leader = f"led by {row['leader']} in term {row['term']}" if row["leader"] else styled("without a leader", "red")
    owns = f", owns {row['hash_begin']:08x}-{row['hash_end'] - 1:08x}" if row["hash_end"] else ""
    log = f"log to {row['last_index']}, committed to {row['commit_index']}"
    say(Text.assemble(f"shard {row['shard']}{owns}, ", leader), hint=f"{log}\n")
    grid = table("node", "state", "role", ">replica", ">match index", ">lag")
    for member in row["members"]:
        role = member["role"] + (", outgoing" if member["outgoing"] else "")
        name = styled(member["node_id"] or "?", "bold")
        grid.add(name, state(member["state"]), role, member["replica_id"], member["match_index"], member["lag_entries"])
    out.print(grid)
    for line in _progress_notes(row):
        suggest(f"\n{line}", "yellow")


def _progress_notes(row: dict[str, Any]) -> list[str]:
    notes = []
    learners = [member["node_id"] for member in row["members"] if member["role"] == "learner" and not member["outgoing"]]
    if row["joint"]:
        notes.append("voters are being replaced (joint consensus); the leader completes this automatically")
    elif not row["committed"]:
        notes.append(f"the configuration of entry {row['configuration_index']} is not committed yet")

    voter = next((member["node_id"] for member in row["members"] if member["role"] != "learner"), "NODE")
    notes += [
        f"{learner} is a learner: a move is incomplete. Repeat the move to finish it, or undo it with: "
        + moot("shards move", row["shard"], from_=learner, to=voter)
        for learner in learners
    ]

    if row["split"]:
        notes.append(describe_split(row["shard"], row["split"]))
    if row["transferring_to"]:
        notes.append(f"leadership is being transferred to {row['transferring_to']}")
    return notes


# transfer


@changing("moot shards show {shard}")
def transfer(
    cluster: Cluster,
    shard: ShardNumber,
    to: Annotated[str, typer.Option("--to", help="Target node. Default: the voter with the longest log.", metavar="NODE")] = "",
    timeout: Annotated[
        float, typer.Option("--timeout", help="Time to wait for the transfer, in seconds.", min=0.1)
    ] = TRANSFER_TIMEOUT_S,
) -> Exit:
    """Transfer the leadership of a shard to another voter, before maintenance or to balance load.

    During the transfer, the leader accepts no new commands; clients are delayed briefly but lose nothing. If the target cannot
    catch up within an election timeout, the old leader remains the leader.

    Exit codes: 0 the target leads the shard. 1 another node leads it. 3 no leader is reachable. 4 rejected: no such shard, or
    the target is not a voter.

    Example: moot shards transfer 3 --to n2
    """
    addresses = cluster.routes
    successor = cluster.node_id(to) if to else ""
    done = run(_transfer(addresses, shard, successor, timeout))
    if_json({"shard": shard, **row_of(done)})
    if not done.done:
        say(f"shard {shard} was not transferred to {done.to_node}: {done.leader or 'no node'} leads it; no data is lost")
    elif done.from_node == done.to_node:
        say(f"{done.to_node} already leads shard {shard}")
    else:
        say(f"shard {shard}: {done.from_node} handed over to {done.to_node}, which leads in term {done.term}")
    return Exit.DONE if done.done else Exit.NO


async def _transfer(addresses: list[NodeRoute], shard: int, to: str, timeout_s: float) -> Any:
    """Transfer the leadership and wait for the result.

    If the response is lost, the retry reaches the new leader, which responds.
    """
    leader = ShardLeader(shard, await gateways(addresses), time.monotonic() + timeout_s)
    return await leader.ask("TransferLeader", to_node=to)


# isolate


@changing("moot shards list --halted")
def isolate(
    cluster: Cluster,
    shard: ShardNumber,
    index: Annotated[int, typer.Argument(help="Raft index of the entry.", min=1)],
    offset: Annotated[int, typer.Argument(help="Zero-based offset of the command in the entry.", min=0)],
    reason: Annotated[str, typer.Option("--reason", help="Reason, recorded for auditing.")],
    unsafe: Annotated[
        bool, typer.Option("--unsafe", help="Proceed even if a replica may have acknowledged the command, which is then lost.")
    ] = False,
) -> None:
    """Skip a poison command that halts a shard or keeps a document parked, and freeze its document.

    All replicas fail the command with POISONED without running it, and all other documents continue. `moot status` shows which
    command to isolate. The request is rejected if a replica has applied the command, because the halted replicas can be rebuilt
    from that replica. If a replica is unreachable, it may have applied the command, so --unsafe is required. The document then
    continues in a later epoch.

    Exit codes: 0 isolated. 3 no node is reachable, or there is no quorum. 4 rejected. 5 outcome unknown: check `moot shards
    list --halted`.

    Example: moot shards isolate 3 1042 0 --reason "regular expression never terminates"
    """
    done = run(isolation.isolate(cluster.routes, shard, index, offset, reason, unsafe=unsafe))
    location = {"shard": shard, "raft_index": index, "offset": offset, "document": done.document}
    if_json({**location, "isolated": True, "asked": done.node, "epoch": done.epoch or None})
    frozen = f"{done.document or 'its document'} is frozen" + (f" in epoch {done.epoch}" if done.epoch else "")
    say(f"isolated command {offset} of entry {index} of shard {shard}; {frozen}, and other documents continue")
