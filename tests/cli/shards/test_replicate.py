"""Tests for the output of `moot shards replicate`."""

from __future__ import annotations

import asyncio
from pathlib import Path

from cluster.foundation.command_errors import Exit
from tests.cli.scripted import scripted
from tests.cli.terminal import called


async def test_the_command_and_the_status_show_the_progress_before_every_node_knows_the_factor(tmp_path: Path) -> None:
    async with scripted("n1", "n2", "n3") as nodes:
        listed = [{"node_id": each.name, "gateway_address": each.address, "state": "NODE_STATE_ALIVE"} for each in nodes]
        voters = [{"voters": ["n1", "n2", "n3"], "shards": [0]}, {"voters": ["n1"], "shards": [1]}]
        for node, factor in zip(nodes, (1, 3, 1), strict=True):
            status = {"node_id": node.name, "shards_total": 2, "voter_sets": voters, "copies": 1, "copies_wanted": factor}
            node.answers["GetStatus"] = [status]
            node.answers["ListNodes"] = [{"nodes": listed}]
            node.answers["ListHalted"] = [{}]
            node.answers["ExplainPlacement"] = [{"automatic": True}]
        nodes[0].answers["RaiseReplicationFactor"] = [{"replication_factor": 3, "previous": 1, "changed": True}]

        raised = await asyncio.to_thread(called, "shards", "replicate", "3", "--address", nodes[0].address, cwd=tmp_path)
        assert [each["replication_factor"] for each in nodes[0].asked("RaiseReplicationFactor")] == [3]
        assert (raised.code, "raised the replication factor from 1 to 3" in raised.out) == (Exit.DONE, True)
        shown = await asyncio.to_thread(called, "status", "--address", nodes[0].address, cwd=tmp_path)
        for each in (raised, shown):
            assert "1 of 2 shards has 3 replicas" in each.out
