"""Tests for `moot node drain` and `decommission`: their calls, output and exit codes."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from cluster.cli.node import drain
from cluster.errors import InvalidRequest, OutcomeUnknown, StaleRegistry, UnknownNode
from cluster.foundation.command_errors import Exit
from cluster.tools.rpc.calls import NodeRoute, ask_one
from tests.cli.scripted import Said, ScriptedNode, scripted, typed


def answer(standing: str, held: tuple[int, ...] = (), led: tuple[int, ...] = (), **more: Any) -> dict[str, Any]:
    row = {"node_id": "n2", "standing": f"NODE_STANDING_{standing}", "shards_held": held, "shards_led": led}
    return {**row, **more}


BLOCKER = {"shard_id": 4, "lack": "SHARD_LACK_REPLICAS", "why": "n1, n3 stay"}


async def test_a_drain_ends_when_the_node_leads_no_shard(node: ScriptedNode, tmp_path: Path) -> None:
    steps: list[Said] = [
        answer("DRAINING", (1, 2), (2,), changed=True),
        answer("DRAINING", (1, 2), (2,)),
        answer("DRAINING", (1, 2)),
    ]
    node.answers["ChangeStanding"] = steps
    done = await typed(node, tmp_path, "node", "drain", "n2", "--json")
    assert (done.code, done.json["done"], done.json["changed"]) == (Exit.DONE, True, True), done.out
    asked = [each["standing"] for each in node.asked("ChangeStanding")]
    assert asked == ["NODE_STANDING_DRAINING", "NODE_STANDING_UNSPECIFIED", "NODE_STANDING_UNSPECIFIED"]
    node.answers["ChangeStanding"] = [answer("DRAINING", (1, 2), (2,))]
    assert (await typed(node, tmp_path, "node", "drain", "n2", "--timeout", "0")).code == Exit.NO


async def test_draining_and_undraining_do_not_affect_a_decommission(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["ChangeStanding"] = [answer("DECOMMISSIONING", (1, 2))]
    told = await typed(node, tmp_path, "node", "drain", "n2")
    assert (told.code, "n2 is leaving: 2 shards are left" in told.out) == (Exit.DONE, True)
    refused = await typed(node, tmp_path, "node", "drain", "n2", "--undo")
    assert (refused.code, "moot node decommission n2 --cancel" in refused.err) == (Exit.REFUSED, True)
    assert "NODE_STANDING_ACTIVE" not in [each["standing"] for each in node.asked("ChangeStanding")]


async def test_a_refused_drain_names_the_reason_for_each_shard(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["ChangeStanding"] = [answer("ACTIVE", (4,), blockers=[BLOCKER])]
    for arguments in (("decommission", "n2"), ("decommission", "n2", "--dry-run"), ("drain", "n2")):
        refused = await typed(node, tmp_path, "node", *arguments, "--json")
        assert (refused.code, refused.json["done"]) == (Exit.REFUSED, False)
        assert refused.json["blockers"] == [{"shard": 4, "lacks": "replicas", "why": "n1, n3 stay"}]
    told = await typed(node, tmp_path, "node", "decommission", "n2")
    assert "n1, n3 stay" in told.out
    assert "n2 cannot leave: blocked by shard 4" in told.err


async def test_decommission_prints_the_remaining_shards_until_the_node_is_removed(node: ScriptedNode, tmp_path: Path) -> None:
    steps = ["DECOMMISSIONING", "DECOMMISSIONING", "DECOMMISSIONING", "REMOVED"]
    held: list[tuple[int, ...]] = [(1, 2), (1, 2), (2,), ()]
    node.answers["ChangeStanding"] = [answer(each, left) for each, left in zip(steps, held, strict=True)]
    done = await typed(node, tmp_path, "node", "decommission", "n2")
    assert done.code == Exit.DONE
    assert [line for line in done.out.splitlines() if "left" in line] == [
        "2 shards left on n2: 1, 2",
        "1 shard left on n2: 2",
    ]
    assert "permanently removed" in done.out


async def test_other_nodes_confirm_the_removal_of_the_contacted_node(tmp_path: Path) -> None:
    async with scripted("n1", "n2") as (n1, n2):
        n1.answers["ChangeStanding"] = [answer("DECOMMISSIONING", (1,), changed=True), answer("REMOVED")]
        n2.answers["ChangeStanding"] = [InvalidRequest("it has stopped")]
        done = await typed(n2, tmp_path, "node", "decommission", "n2", "--json")
        assert (done.code, done.json["standing"], done.json["changed"]) == (Exit.DONE, "removed", True), done.out


async def test_dry_run_status_and_cancel_send_the_right_request(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["ChangeStanding"] = [answer("DECOMMISSIONING", (1,))]
    possible = await typed(node, tmp_path, "node", "decommission", "n2", "--dry-run")
    assert (possible.code, "1 replica would move" in possible.out) == (Exit.DONE, True)
    assert (await typed(node, tmp_path, "node", "decommission", "n2", "--status", "--json")).code == Exit.NO
    assert (await typed(node, tmp_path, "node", "decommission", "n2", "--cancel")).code == Exit.DONE
    asked = [(each["standing"].removeprefix("NODE_STANDING_"), each["dry_run"]) for each in node.asked("ChangeStanding")]
    assert asked == [("DECOMMISSIONING", True), ("UNSPECIFIED", False), ("ACTIVE", False)]


async def test_a_retryable_error_is_retried_and_an_unknown_node_is_not(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["ChangeStanding"] = [StaleRegistry("changed"), answer("ACTIVE")]
    assert (await typed(node, tmp_path, "node", "drain", "n2", "--undo")).code == Exit.DONE
    node.answers["ChangeStanding"] = [UnknownNode("there is no node 'n9'; there are n1")]
    refused = await typed(node, tmp_path, "node", "drain", "n9", "--json")
    assert (refused.code, refused.json["error"]["reason"]) == (Exit.REFUSED, "UNKNOWN_NODE")


async def test_a_lost_response_aborts_the_change_but_not_the_wait_for_it(node: ScriptedNode, tmp_path: Path) -> None:
    lost = OutcomeUnknown("no answer came in time")
    node.answers["ChangeStanding"] = [answer("DECOMMISSIONING", (1,)), lost, answer("REMOVED")]
    assert (await typed(node, tmp_path, "node", "decommission", "n2")).code == Exit.DONE
    node.answers["ChangeStanding"] = [lost, answer("REMOVED")]
    told = await typed(node, tmp_path, "node", "decommission", "n2")
    assert "check before you retry: moot nodes" in told.err


@pytest.mark.parametrize("command", ["drain n2", "decommission n2 --cancel", "maintenance n2 --end"])
async def test_a_change_waits_for_an_election(
    command: str, node: ScriptedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    election_s = 5.0

    async def after_an_election(place: NodeRoute, method: str, *, timeout_s: float = 2.0, **fields: Any) -> Any:
        if timeout_s < election_s and not node.asked(method):
            raise OutcomeUnknown("no answer came in time")
        return await ask_one(place, method, **fields)

    monkeypatch.setattr(drain, "ask_one", after_an_election)
    node.answers |= {"ChangeStanding": [answer("DRAINING")], "SetMaintenance": [{}]}
    done = await typed(node, tmp_path, "node", *command.split())
    assert done.code == Exit.DONE, done.err


@pytest.mark.parametrize(
    ("uncovered", "remedy"), [(False, "repair what `moot status` reports"), (True, "moot shards retired give-up 3 --node n2")]
)
async def test_decommission_names_the_retired_copies_that_it_waits_for(tmp_path: Path, uncovered: bool, remedy: str) -> None:
    async with scripted("n1", "n2") as (n1, n2):
        n2.answers["GetStatus"] = [{"node_id": "n2", "retired_copies": [{"shard_id": 3, "uncovered": uncovered}]}]
        leaving = answer("DECOMMISSIONING", nodes=["n2"])
        n1.answers["ChangeStanding"] = [leaving, leaving, leaving, answer("REMOVED", nodes=["n2"])]
        status = await typed(n1, tmp_path, "node", "decommission", "n2", "--status")
        waited = await typed(n1, tmp_path, "node", "decommission", "n2")
    assert (status.code, waited.code) == (Exit.NO, Exit.DONE)
    for each in (status, waited):
        assert "n2 still has retired copies of shard 3" in each.out
        assert remedy in each.out


async def test_a_finished_drain_says_what_the_node_keeps(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["ChangeStanding"] = [answer("DRAINING", (1, 2))]
    done = await typed(node, tmp_path, "node", "drain", "n2")
    assert done.out.splitlines()[-1] == "n2 is drained: it leads no shard and keeps 2 replicas; --undo reverts this"
