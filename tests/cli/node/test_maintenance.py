"""Tests for `moot node maintenance`: its calls, output and exit codes."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path
from typing import Any

import pytest

from cluster.cli.durations import length_ms
from cluster.errors import Unavailable, UnderMaintenance
from cluster.foundation.command_errors import CommandFailed, Exit
from tests.cli.scripted import ScriptedNode
from tests.cli.terminal import Finished, called

TAKEN = {"maintenance": {"node_id": "n1", "until_ms": 1 << 50}, "changed": True}
ENDED = {"changed": True}
LEADS_NOTHING = {"node_id": "n1", "standing": "NODE_STANDING_ACTIVE"}
WELL = {"node_id": "n1", "automatic": True, "settled": True, "nodes": [{"node_id": "n1"}]}


async def typed(node: ScriptedNode, folder: Path, *arguments: str) -> Finished:
    line = ("node", "maintenance", "n1", "--json", "--address", node.address, *arguments)
    return await asyncio.to_thread(called, *line, cwd=folder)


def processes(node: ScriptedNode, *generations: int) -> None:
    """A healthy cluster. The node reports these boot generations, one for each answer."""
    node.answers["GetStatus"] = [{"node_id": "n1", "healthy": True, "nodes_alive": 1, "nodes_total": 1}]
    node.answers["ListHalted"], node.answers["ExplainPlacement"] = [{}], [WELL]
    row = {"node_id": "n1", "gateway_address": node.address, "state": "NODE_STATE_ALIVE"}
    node.answers["ListNodes"] = [{"nodes": [{**row, "boot_generation": number}]} for number in generations]


def durations(node: ScriptedNode) -> list[int]:
    return [request["duration_ms"] for request in node.asked("SetMaintenance")]


async def test_a_node_may_be_stopped_when_it_leads_no_shard(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["SetMaintenance"] = [Unavailable("shard 3 catches up"), TAKEN]
    node.answers["ChangeStanding"] = [{**LEADS_NOTHING, "shards_led": [4]}, LEADS_NOTHING]
    done = await typed(node, tmp_path, "--for", "2h")
    assert (done.code, done.json["done"], done.json["shards_led"]) == (Exit.DONE, True, []), done.out
    assert durations(node) == [7_200_000, 7_200_000]
    node.answers["ChangeStanding"] = [{**LEADS_NOTHING, "shards_led": [4]}]
    assert (await typed(node, tmp_path, "--timeout", "0")).code == Exit.NO


async def test_a_refused_maintenance_names_the_reasons_and_does_not_wait(node: ScriptedNode, tmp_path: Path) -> None:
    blocker = {"shard_id": 4, "lack": "SHARD_LACK_QUORUM", "why": "1 of its 3 voters would be gone"}
    node.answers["SetMaintenance"] = [{"blockers": [blocker]}]
    refused = await typed(node, tmp_path)
    assert (refused.code, [each["shard"] for each in refused.json["blockers"]]) == (Exit.REFUSED, [4])
    node.answers["SetMaintenance"] = [UnderMaintenance("n3 is under maintenance", node="n3")]
    other = await typed(node, tmp_path)
    assert (other.code, other.json["error"]["reason"]) == (Exit.REFUSED, "UNDER_MAINTENANCE")
    assert not node.asked("ChangeStanding")


async def test_a_command_runs_and_maintenance_ends_when_the_node_has_restarted(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["SetMaintenance"], node.answers["ChangeStanding"] = [TAKEN, ENDED], [LEADS_NOTHING]
    processes(node, 5, 5, 6)
    work = (sys.executable, "-c", "open('done', 'w').close(); print('noise')")
    done = await typed(node, tmp_path, "--", *work)
    assert (done.code, done.json["maintenance"]) == (Exit.DONE, None), done.out + done.err
    assert (tmp_path / "done").exists()
    assert durations(node) == [1_800_000, 0]
    assert len(node.asked("ListNodes")) == 3


async def test_the_maintenance_of_a_host_ends_when_all_its_nodes_have_restarted(node: ScriptedNode, tmp_path: Path) -> None:
    taken = {"maintenance": {"host": "n1", "until_ms": 1 << 50}}
    node.answers["SetMaintenance"], node.answers["ChangeStanding"] = [taken, ENDED], [LEADS_NOTHING]
    processes(node)
    row = {"gateway_address": node.address, "state": "NODE_STATE_ALIVE", "labels": {"host": "n1"}}
    node.answers["ListNodes"] = [
        {"nodes": [{**row, "node_id": "n1", "boot_generation": one}, {**row, "node_id": "n1.2", "boot_generation": two}]}
        for one, two in ((5, 1), (6, 1), (6, 2))
    ]
    done = await typed(node, tmp_path, "--host", "--", "true")
    assert (done.code, done.json["host"], len(node.asked("ListNodes"))) == (Exit.DONE, "n1", 3), done.out
    assert [(each["node_id"], each["host"]) for each in node.asked("SetMaintenance")] == [("", "n1")] * 2


async def test_the_maintenance_continues_after_a_failed_command(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["SetMaintenance"], node.answers["ChangeStanding"] = [TAKEN], [LEADS_NOTHING]
    processes(node, 5)
    failed = await typed(node, tmp_path, "--", sys.executable, "-c", "raise SystemExit(3)")
    assert (failed.code, failed.json["error"]["reason"]) == (Exit.NO, "COMMAND_FAILED")
    assert durations(node) == [1_800_000]


async def test_a_node_that_does_not_rejoin_in_time_is_an_error(node: ScriptedNode, tmp_path: Path) -> None:
    over: dict[str, Any] = {"maintenance": {"node_id": "n1", "until_ms": 1}, "changed": True}
    node.answers["SetMaintenance"], node.answers["ChangeStanding"] = [over], [LEADS_NOTHING]
    processes(node, 5)
    late = await typed(node, tmp_path, "--", sys.executable, "-c", "")
    assert (late.code, late.json["error"]["reason"]) == (Exit.NO, "NOT_BACK")


async def test_a_wrong_command_line_changes_nothing(node: ScriptedNode, tmp_path: Path) -> None:
    for arguments in (("--for", "3 days"), ("n2",), ("--end", "--", "true"), ("--dry-run", "--", "true")):
        assert (await typed(node, tmp_path, *arguments)).code == Exit.USAGE, arguments
    assert not node.asked("SetMaintenance")


def test_durations_require_a_unit() -> None:
    assert [length_ms(text) for text in ("90s", "30m", "2h")] == [90_000, 1_800_000, 7_200_000]
    for text in ("", "5", "0m", "-3m", "1w", "1.5h"):
        with pytest.raises(CommandFailed):
            length_ms(text)
