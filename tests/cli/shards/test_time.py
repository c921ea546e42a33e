"""Tests for `moot shards time`: it sends the clock rate to all nodes and reports how long the correction takes."""

from __future__ import annotations

import asyncio
from pathlib import Path

from cluster.errors import Unavailable
from cluster.foundation.command_errors import Exit
from tests.cli.scripted import ScriptedNode, scripted
from tests.cli.terminal import called


async def test_the_clock_rate_goes_to_every_node_and_nodes_that_missed_it_are_listed(tmp_path: Path) -> None:
    async with scripted("n1", "n2") as nodes:
        for node in nodes:
            status = {"node_id": node.name, "documents_ahead_ms": 7_200_000, "documents_right_in_ms": 14_400_000}
            node.answers["GetStatus"] = [status]
            node.answers["SetDocumentSpeed"] = [{}]
        command = ("shards", "time", "--address", ",".join(node.address for node in nodes))
        shown = await asyncio.to_thread(called, *command, cwd=tmp_path)
        assert (shown.code, "2.0 h ahead of the clocks, and will match them in 4.0 h" in shown.out) == (Exit.DONE, True)
        assert not nodes[0].asked("SetDocumentSpeed")
        done = await asyncio.to_thread(called, *command, "--speed", "50", "--json", cwd=tmp_path)
        assert (done.code, done.json["nodes_lacking"]) == (Exit.DONE, [])
        assert [[each["speed_percent"] for each in node.asked("SetDocumentSpeed")] for node in nodes] == [[50], [50]]
        nodes[1].answers["SetDocumentSpeed"] = [Unavailable("it is shutting down")]
        partly = await asyncio.to_thread(called, *command, "--speed", "50", "--json", cwd=tmp_path)
        assert (partly.code, partly.json["nodes_lacking"]) == (Exit.NO, ["n2"])


async def test_correct_clocks_are_not_reported(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["GetStatus"] = [{"node_id": "n1"}]
    shown = await asyncio.to_thread(called, "shards", "time", "--address", node.address, cwd=tmp_path)
    assert (shown.code, "matches the clocks" in shown.out) == (Exit.DONE, True)
