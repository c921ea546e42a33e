"""Tests that `moot shards ...` finds the node that can respond, and merges the responses of several nodes."""

from __future__ import annotations

import asyncio
import signal
import sys
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cluster.cli.shards import move
from cluster.errors import ChangePending, InvalidRequest, InvalidSplit, NotLeader, OutcomeUnknown, Unavailable
from cluster.foundation.command_errors import Exit
from cluster.shard.map.hashing import key_hash
from tests.cli.scripted import ScriptedNode, scripted, typed
from tests.cli.terminal import environment
from tests.router.serving import eventually

VISITS = {"space": "counter", "key": "visits"}
HALTED = {
    "shard_id": 3,
    "raft_index": 1042,
    "offset": 1,
    "document": VISITS,
    "cause": "it ended twice",
    "node_id": "n2",
    "kind": "command",
}
ISOLATE = ("shards", "isolate", "3", "1042", "1", "--reason", "runs for ever", "--json")
MOVE = ("shards", "move", "3", "--from", "n1", "--to", "n4", "--json")


async def test_isolate_asks_a_node_that_has_halted_even_if_another_is_named(tmp_path: Path) -> None:
    async with scripted("n1", "n2", "n3") as nodes:
        for node in nodes:
            node.answers["ListHalted"] = [{"halted": []}]
        nodes[1].answers = {**nodes[1].answers, "ListHalted": [{"halted": [HALTED]}], "PoisonCommand": [{"document": VISITS}]}
        done = await typed(nodes[0], tmp_path, *ISOLATE)
        assert (done.code, done.json["isolated"], done.json["asked"]) == (Exit.DONE, True, "n2")
        assert done.json["document"] == "counter/visits"
        (asked,) = nodes[1].asked("PoisonCommand")
        assert asked == {"shard_id": 3, "raft_index": 1042, "offset": 1, "cause": "runs for ever", "unsafe": False}
        assert nodes[0].asked("PoisonCommand") == nodes[2].asked("PoisonCommand") == []


async def test_isolate_waits_for_the_commit_and_reports_a_higher_epoch(tmp_path: Path) -> None:
    async with scripted("n2") as (node,):
        node.answers["ListHalted"] = [{"halted": [HALTED]}]
        node.answers["PoisonCommand"] = [{"document": VISITS, "pending": True}, {"document": VISITS, "epoch": 10_002}]
        done = await typed(node, tmp_path, *ISOLATE, "--unsafe")
        assert (done.code, done.json["epoch"]) == (Exit.DONE, 10_002)
        assert [asked["unsafe"] for asked in node.asked("PoisonCommand")] == [True, True]


async def test_isolate_without_a_halted_node_is_refused_and_names_unreachable_nodes(tmp_path: Path) -> None:
    async with scripted("n1", "n2") as nodes:
        nodes[0].answers["ListHalted"] = [{"halted": [{**HALTED, "raft_index": 7}]}]
        nodes[1].answers["ListHalted"] = [Unavailable("just starting")]
        refused = await typed(nodes[0], tmp_path, *ISOLATE)
        assert refused.code == Exit.REFUSED
        assert refused.json["error"]["reason"] == "NOT_HALTED"
        assert "n2 did not answer" in refused.json["error"]["message"]
        assert nodes[0].asked("PoisonCommand") == []


async def test_shards_are_listed_as_their_leaders_know_them(tmp_path: Path) -> None:
    def shard(leader: str, committed: int, *roles: str) -> dict[str, Any]:
        replicas = [
            {"node_id": f"n{number + 1}", "replica_id": number + 1, "role": f"REPLICA_ROLE_{role}"}
            for number, role in enumerate(roles)
        ]
        return {"shard_id": 3, "leader": leader, "term": 2, "commit_index": committed, "replicas": replicas}

    async with scripted("n1", "n2", "n3") as nodes:
        nodes[0].answers["ListShards"] = [{"shards": [shard("", 0, "VOTER", "VOTER")], "shard_map_version": 4}]
        nodes[1].answers["ListShards"] = [{"shards": [shard("n2", 90, "VOTER", "LEADER", "LEARNER")], "shard_map_version": 3}]
        nodes[2].answers["ListShards"] = [{"shards": [shard("n2", 95, "VOTER", "LEADER")], "shard_map_version": 4}]
        listed = await typed(nodes[0], tmp_path, "shards", "list", "--json")
        (row,) = listed.json["shards"]
        assert (row["leader"], row["commit_index"], row["replicas"]) == ("n2", 90, ["n1", "n2", "n3"])
        assert row["roles"] == {"n1": "voter", "n2": "leader", "n3": "learner"}
        assert listed.json["shard_map_version"] == 4
        assert "n3(learner)" in (await typed(nodes[0], tmp_path, "shards", "list")).out


async def test_a_transfer_follows_the_hints_to_the_leader(tmp_path: Path) -> None:
    async with scripted("n1", "n2", "n3") as nodes:
        nodes[0].answers["TransferLeader"] = [NotLeader("not me", leader="n3")]
        nodes[1].answers["TransferLeader"] = [InvalidRequest("nobody should ask here")]
        handed = {"from_node": "n3", "to_node": "n2", "leader": "n2", "term": 5, "done": True}
        nodes[2].answers["TransferLeader"] = [ChangePending("a moment", retry_after_ms=10), handed]
        done = await typed(nodes[0], tmp_path, "shards", "transfer", "3", "--to", "n2", "--json")
        assert done.code == Exit.DONE, done.out
        assert done.json == {"shard": 3, "from": "n3", "to": "n2", "leader": "n2", "term": 5, "done": True}
        assert nodes[2].asked("TransferLeader") == [{"shard_id": 3, "to_node": "n2"}] * 2
        nodes[2].answers["TransferLeader"] = [{**handed, "leader": "n3", "done": False}]
        assert (await typed(nodes[0], tmp_path, "shards", "transfer", "3", "--to", "n2")).code == Exit.NO


def step(stage: str, *, leader: str, changed: bool = True, **more: Any) -> dict[str, Any]:
    return {"stage": f"MOVE_STAGE_{stage}", "changed": changed, "leader": leader, "retry_after_ms": 20, **more}


async def test_a_move_continues_at_the_next_leader_until_it_is_done(tmp_path: Path) -> None:
    async with scripted("n1", "n2", "n3", "n4") as nodes:
        for node in nodes:
            node.answers["MoveReplica"] = [NotLeader("not me", leader="n2")]
        nodes[1].answers["MoveReplica"] = [
            step("ADDING", leader="n2"),
            step("CATCHING_UP", leader="n2", changed=False, lag_entries=1200, waiting_for="n4 receives a snapshot"),
            NotLeader("not any more", leader="n3"),
        ]
        nodes[2].answers["MoveReplica"] = [
            step("EXCHANGING", leader="n3"),
            step("REMOVING", leader="n3"),
            step("DONE", leader="n3", done=True),
        ]
        done = await typed(nodes[0], tmp_path, *MOVE)
        assert done.code == Exit.DONE, done.out
        assert (done.json["done"], done.json["changed"], done.json["leader"]) == (True, True, "n3")
        assert list(done.json["stages_ms"]) == ["adding", "catching_up", "exchanging", "removing"]
        asked = {"shard_id": 3, "from_node": "n1", "to_node": "n4", "force": False}
        assert nodes[1].asked("MoveReplica") == [asked] * 3


async def test_a_move_that_was_done_before_changes_nothing_and_succeeds(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["MoveReplica"] = [step("DONE", leader="n1", changed=False, done=True)]
    done = await typed(node, tmp_path, *MOVE)
    assert (done.code, done.json["changed"], done.json["stages_ms"]) == (Exit.DONE, False, {})
    assert "nothing to do" in (await typed(node, tmp_path, *MOVE[:-1])).out


async def test_a_move_that_takes_too_long_reports_its_state_and_the_next_step(node: ScriptedNode, tmp_path: Path) -> None:
    waiting = step("CATCHING_UP", leader="n1", changed=False, lag_entries=7, waiting_for="n4 does not answer")
    node.answers["MoveReplica"] = [waiting]
    late = await typed(node, tmp_path, *MOVE, "--timeout", "0.5")
    error = late.json["error"]
    assert (late.code, error["reason"]) == (Exit.NO, "NOT_DONE")
    assert "7 entries" in error["message"]
    assert "n4 does not answer" in error["message"]
    assert "moot shards show 3" in error["next"]


async def test_an_unreachable_leader_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A gateway may listen only on its own machine."""
    async with scripted("n1", "n2") as nodes:
        nowhere = "127.0.0.1:9"
        listed = {"node_id": "n3", "gateway_address": nowhere, "state": "NODE_STATE_ALIVE"}
        for node in nodes:
            node.answers["ListNodes"] = [{"nodes": [listed]}]
            node.answers["MoveReplica"] = [NotLeader("not me", leader="n3", leader_gateway_address=nowhere)]
        began_s = time.monotonic()
        clock = SimpleNamespace(monotonic=lambda: began_s + 400 * sum(len(node.asked("MoveReplica")) for node in nodes))
        monkeypatch.setattr(move, "time", clock)  # the time is over when it has come back from the leader's address
        late = await typed(nodes[0], tmp_path, *MOVE, "--timeout", "500")
        assert late.code == Exit.NO
        assert f"n3 reportedly leads shard 3 but cannot be reached at {nowhere}" in late.json["error"]["message"]


async def test_a_refused_move_is_reported_at_once(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["MoveReplica"] = [InvalidRequest("n1 has no replica of shard 3")]
    refused = await typed(node, tmp_path, *MOVE)
    assert (refused.code, refused.json["error"]["state"]) == (Exit.REFUSED, "nothing changed")
    assert len(node.asked("MoveReplica")) == 1
    same = await typed(node, tmp_path, "shards", "move", "3", "--from", "n1", "--to", "n1")
    assert same.code == Exit.USAGE
    assert "same node" in same.err


@pytest.mark.slow
async def test_an_interrupted_move_explains_how_to_continue(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["MoveReplica"] = [step("CATCHING_UP", leader="n1", changed=False, lag_entries=7)]
    command = ["-m", "cluster", *MOVE[:-1], "--address", node.address]
    pipe = asyncio.subprocess.PIPE
    moving = await asyncio.create_subprocess_exec(
        sys.executable, *command, cwd=tmp_path, env=environment(), stdout=pipe, stderr=pipe
    )
    await eventually(lambda: len(node.asked("MoveReplica")) >= 3, within_ms=30_000)
    moving.send_signal(signal.SIGINT)
    _, said = await asyncio.wait_for(moving.communicate(), 30)
    assert moving.returncode == Exit.INTERRUPTED
    assert f"moot --address {node.address} shards show 3" in said.decode()
    assert "Traceback" not in said.decode()


async def test_show_explains_an_unfinished_move(tmp_path: Path) -> None:
    async with scripted("n1", "n2") as nodes:
        members = [
            {"replica_id": 1, "node_id": "n1", "role": "REPLICA_ROLE_LEADER", "match_index": 50, "lag_entries": 0},
            {"replica_id": 9, "node_id": "n4", "role": "REPLICA_ROLE_LEARNER", "match_index": 20, "lag_entries": 30},
        ]
        answer = {"shard_id": 3, "node_id": "n1", "leader": "n1", "term": 4, "members": members, "committed": True}
        nodes[0].answers["GetShardConfiguration"] = [answer]
        nodes[1].answers["GetShardConfiguration"] = [InvalidRequest("n2 has no replica of shard 3")]
        shown = await typed(nodes[1], tmp_path, "shards", "show", "3")
        assert shown.code == Exit.DONE, shown.err
        assert "n4 is a learner" in shown.out
        row = (await typed(nodes[1], tmp_path, "shards", "show", "3", "--json")).json
        assert [(member["node_id"], member["lag_entries"]) for member in row["members"]] == [("n1", 0), ("n4", 30)]
        nodes[0].answers["GetShardConfiguration"] = [{**answer, "leader": ""}]
        assert (await typed(nodes[1], tmp_path, "shards", "show", "3")).code == Exit.NO


def division(*, divided: bool, **more: Any) -> dict[str, Any]:
    told = {"shard_id": 3, "at": 0x7FFF0000, "child_shard_id": 5, "leader": "n2", "divided": divided}
    return {**told, "child_leader": "n2" if divided else "", **more}


async def test_a_split_uses_the_leaders_split_point_and_waits_until_both_shards_serve(tmp_path: Path) -> None:
    """The hash is found first, so that a repeated call asks for the same plan."""
    content = {"documents": 40, "bytes": 9000, "complete": True, "below_permille": 480}
    async with scripted("n1", "n2") as nodes:
        nodes[0].answers["SplitShard"] = [
            {"shard_id": 3, "at": 0x7FFF0000, "content": content},
            OutcomeUnknown("the answer was lost"),
            division(divided=False),
            division(divided=True, child_leader=""),
            division(divided=True),
        ]
        nodes[1].answers["SplitShard"] = [division(divided=False, changed=True), Unavailable("gone")]
        done = await typed(nodes[0], tmp_path, "shards", "split", "3", "--json")
        assert done.code == Exit.DONE, done.out
        assert (done.json["at"], done.json["child"], done.json["divided"], done.json["changed"]) == (0x7FFF0000, 5, True, True)
        assert (done.json["child_leader"], done.json["content"]["documents"]) == ("n2", 40)
        first, *others = nodes[0].asked("SplitShard") + nodes[1].asked("SplitShard")
        assert first == {"shard_id": 3, "at": None, "dry_run": True}
        assert all(each == {"shard_id": 3, "at": 0x7FFF0000, "dry_run": False} for each in others)


async def test_a_split_is_planned_at_a_hash_or_a_document_without_waiting(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["SplitShard"] = [division(divided=False, changed=True)]
    split = ("shards", "split", "3", "--no-wait")
    said = await typed(node, tmp_path, *split, "--at", "7fff0000")
    assert (said.code, "will be split at 7fff0000; the new shard is 5" in said.out) == (Exit.DONE, True)
    await typed(node, tmp_path, *split, "--at-key", "chat/lobby")
    assert [each["at"] for each in node.asked("SplitShard")] == [0x7FFF0000, key_hash("chat", "lobby")]
    for wrong in (["--at", "lobby"], ["--at", "1ffffffff"], ["--at", "1", "--at-key", "chat/lobby"]):
        assert (await typed(node, tmp_path, *split, *wrong)).code == Exit.USAGE
    assert len(node.asked("SplitShard")) == 2


async def test_a_split_that_takes_too_long_or_is_impossible_is_reported(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["SplitShard"] = [division(divided=False)]
    late = await typed(node, tmp_path, "shards", "split", "3", "--at", "7fff0000", "--timeout", "0.3", "--json")
    assert (late.code, late.json["error"]["reason"]) == (Exit.NO, "NOT_DONE")
    assert "moot shards split 3 --at 7fff0000" in late.json["error"]["next"]
    node.answers["SplitShard"] = [InvalidSplit("shard 3 is being divided at 00000007 already", at=7, child=5)]
    refused = await typed(node, tmp_path, "shards", "split", "3", "--at", "7fff0000", "--json")
    assert (refused.code, refused.json["error"]["state"]) == (Exit.REFUSED, "nothing changed")


async def test_the_hashes_of_shards_come_from_the_newest_map(tmp_path: Path) -> None:
    """After a split the numbers of shards are not in the order of their hashes, and some nodes know the split later."""

    def shard(number: int, begin: int, end: int, **more: Any) -> dict[str, Any]:
        return {"shard_id": number, "hash_begin": begin, "hash_end": end, "leader": "n1", **more}

    async with scripted("n1", "n2") as nodes:
        plan = {"at": 50, "child_shard_id": 3}
        nodes[0].answers["ListShards"] = [
            {"shards": [shard(1, 0, 100, term=9, split=plan), shard(2, 100, 200, split=None)], "shard_map_version": 4}
        ]
        listed = await typed(nodes[0], tmp_path, "shards", "list")
        assert "shard 1 is being split at 00000032: shard 3 gets the upper range" in listed.out
        after = [shard(1, 0, 50), shard(2, 100, 200), shard(3, 50, 100)]
        nodes[1].answers["ListShards"] = [{"shards": after, "shard_map_version": 5}]
        rows = (await typed(nodes[0], tmp_path, "shards", "list", "--json")).json["shards"]
        assert [(row["shard"], row["hash_begin"], row["hash_end"]) for row in rows] == [(1, 0, 50), (2, 100, 200), (3, 50, 100)]
        assert rows[0]["split"] is None
        assert rows[0]["term"] == 9


async def test_the_callers_of_a_shard_are_shown(node: ScriptedNode, tmp_path: Path) -> None:
    callers = "90% of its calls come through n3"
    node.answers["ExplainPlacement"] = [{"node_id": "n1", "automatic": True, "settled": True, "callers": callers}]
    told = await typed(node, tmp_path, "shards", "why", "1")
    assert (told.code, callers in told.out) == (Exit.DONE, True)


async def test_a_busy_shard_is_listed_and_gives_exit_code_0(node: ScriptedNode, tmp_path: Path) -> None:
    busy = {"shard_id": 1, "state": "busy", "why": "its commands take 60 % of a core"}
    node.answers["ExplainPlacement"] = [{"node_id": "n1", "automatic": True, "settled": True, "shards": [busy]}]
    told = await typed(node, tmp_path, "shards", "why")
    assert (told.code, "60 % of a core" in told.out, "1 shard busy" in told.out) == (Exit.DONE, True, True)
    dividing = {"shard_id": 2, "state": "dividing", "why": "it holds more than 512 MiB"}
    node.answers["ExplainPlacement"] = [{"node_id": "n1", "automatic": True, "shards": [busy, dividing]}]
    assert (await typed(node, tmp_path, "shards", "why")).code == Exit.NO


@pytest.mark.parametrize(
    ("command", "method", "shard"),
    [
        (("shards", "split", "3"), "SplitShard", 3),
        (("shards", "split", "3", "--at", "7fff0000"), "SplitShard", 3),
        (("shards", "split", "3"), "SplitShard", 0),
        (("shards", "move", "3", "--from", "n1", "--to", "n4"), "MoveReplica", 3),
        (("shards", "transfer", "3"), "TransferLeader", 3),
        (("node", "drain", "n2"), "ChangeStanding", 0),
        (("node", "maintenance", "n2"), "SetMaintenance", 0),
    ],
    ids=lambda value: " ".join(value) if isinstance(value, tuple) else str(value),
)
async def test_a_command_does_not_wait_for_a_leader_that_cannot_be_elected(
    node: ScriptedNode, tmp_path: Path, command: tuple[str, ...], method: str, shard: int
) -> None:
    """Without a majority there is no election, so the default timeouts of minutes would pass in silence."""
    places = [{"node_id": name, "replica_id": number} for number, name in enumerate(("n1", "n2", "n3"), 1)]
    node.answers["GetStatus"] = [{"node_id": "n1", "shards_without_quorum": [shard]}]
    node.answers["ListShards"] = [{"shards": [{"shard_id": shard, "replicas": places}]}]
    node.answers[method] = [NotLeader("nobody leads it")]
    failed = await typed(node, tmp_path, *command, "--json")
    error = failed.json["error"]
    assert (failed.code, error["reason"]) == (Exit.UNREACHABLE, "NO_LEADER")
    assert f"shard {shard} has no leader" in error["message"]
    assert "restart n2, n3" in error["next"]


async def test_a_partitioned_node_does_not_block_a_command(tmp_path: Path) -> None:
    async with scripted("n1", "n2") as nodes:
        nodes[0].answers["GetStatus"] = [{"node_id": "n1", "shards_without_quorum": [0, 3]}]
        for node in nodes:
            node.answers["MoveReplica"] = [step("DONE", leader="n2", changed=False, done=True)]
        assert (await typed(nodes[0], tmp_path, *MOVE)).code == Exit.DONE
