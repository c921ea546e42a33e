"""Tests `moot shards replicate` on real nodes under writes."""

from __future__ import annotations

from pathlib import Path

import pytest

from chaos.live.load import LEDGER, Load
from chaos.live.processes import LiveCluster
from cluster.foundation.command_errors import Exit
from tests.end_to_end.clusters import moot_tells, run_moot


@pytest.mark.extended
async def test_a_single_node_becomes_a_cluster_that_survives_its_loss(tmp_path: Path) -> None:
    async with LiveCluster(tmp_path / "cluster", 1, shards=2) as live:
        await live.deploy("ledger", LEDGER)
        early = await run_moot(live, "shards", "replicate", "3")
        assert (early.code, early.json["error"]["reason"]) == (Exit.REFUSED, "TOO_FEW_NODES")
        await live.add()
        await live.add()

        async with Load(live, [f"raised-{number}" for number in range(4)]) as load:
            await load.flows()
            await moot_tells(live, "status", that=lambda told: told["nodes_alive"] == 3)
            await run_moot(live, "shards", "freeze")
            raised = await run_moot(live, "shards", "replicate", "3")
            assert (raised.code, raised.json["previous"], raised.json["changed"]) == (Exit.DONE, 1, True)
            assert raised.json["progress"]["text"].endswith("3 replicas, and placement is frozen")

            await run_moot(live, "shards", "thaw")
            await moot_tells(live, "status", that=lambda told: told["copies"] == 3 and told["failures_tolerated"] == 1)
            await live.kill(live.nodes[0])
            await load.flows()
            await load.settle()
            assert await load.verify() > 0

        live.local.start(live.nodes[0])
        await live.healthy()
        lowered = await run_moot(live, "shards", "replicate", "1", at=live.nodes[0])
        assert "keeps 1 of its 3 replicas" in lowered.json["error"]["message"], "the node's own setting is still 1"
