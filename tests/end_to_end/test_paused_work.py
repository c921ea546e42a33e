"""Tests the lifecycle of paused work on real processes, because the simulator has no threads, shutdown or resident memory."""

import asyncio
from contextlib import closing

from chaos.live.hooks import HookedLauncher
from chaos.live.processes import LiveCluster, until
from tests.end_to_end import held_work, workers


async def test_a_node_that_is_stopped_finishes_its_paused_commands(folder, tmp_path):
    live = LiveCluster(folder, 1, shards=1, settings={"shutdown_delay_ms": 0})
    (node,) = live.nodes
    directory = live.local.directory(node)

    async def is_held():
        return held_work.count_held(directory)

    with closing(HookedLauncher(tmp_path / "site", [held_work.install])) as live.local.launcher:
        async with live, live.client() as client:
            await live.deploy_bundle("work", workers.in_python(tmp_path).first)
            await client.create("work", "main")
            held_work.give_order(directory, held_work.HOLD)
            answer = asyncio.create_task(client.send("work", "main", "work"))
            await until(is_held, "the command is paused")
            await live.stop(node)
            assert live.local.exit_code(node) == 0, live.last_words()
            held_work.give_order(directory, held_work.RELEASE)
            live.start_all()
            assert (await answer).value == workers.CHECKSUM
