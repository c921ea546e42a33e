"""Tests that the loss of a running node's store reaches `moot status`."""

from __future__ import annotations

import asyncio

import pytest

from cluster.foundation.command_errors import Exit
from tests.cli.terminal import called, patience
from tests.node.membership.founding import a_cluster


@pytest.mark.slow
async def test_a_missing_data_directory_is_the_first_finding(tmp_path):
    async with a_cluster(tmp_path, placement="off", shard_count=1) as (node, _):
        (node.storage.path / "store" / "LOCK").unlink()  # the other files stay, so that the node can stop normally
        with patience():
            done = await asyncio.to_thread(
                called, "status", "--json", "--address", f"127.0.0.1:{node.config.client_port}", cwd=tmp_path
            )
        assert (done.code, done.json["findings"][0]["about"]) == (Exit.NO, "data_directory")
