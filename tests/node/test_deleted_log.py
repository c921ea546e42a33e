"""Tests that `moot status` reports a write-ahead log that a log cleaner has deleted or truncated."""

import asyncio
import os
from contextlib import suppress

import pytest

from cluster.tools.status.findings import WAL_DELETED_ERROR_MS
from tests.cli.terminal import called
from tests.node.membership.founding import STEADY, a_cluster, comes
from tests.tools.status.facts import findings

pytestmark = pytest.mark.slow


def list_severities(found):
    return [each["severity"] for each in found if "write-ahead log" in each["text"]]


@pytest.mark.parametrize("clean", [os.unlink, lambda log: os.truncate(log, 0)], ids=["deleted", "truncated"])
async def test_a_node_whose_log_was_cleaned_is_not_healthy(tmp_path, clean):
    async with a_cluster(tmp_path, **STEADY) as (node, _):

        async def fetch_status():
            return (await asyncio.to_thread(called, "--node-data", "n1", "status", "--json", cwd=tmp_path)).json

        node.storage.engine.flush()  # RocksDB itself deletes a log
        await node.network.system_document.send("placement", {"frozen": True})
        assert list_severities((await fetch_status())["findings"]) == []

        for log in (tmp_path / "n1" / "store").glob("*.log"):
            with suppress(FileNotFoundError):
                clean(log)
        await comes(lambda: node.storage.engine.log_deleted_ms > 0)  # without any client's write
        await node.network.system_document.send("placement", {"frozen": False})
        status = await fetch_status()
        assert (status["healthy"], list_severities(status["findings"])) == (False, ["error"])
        assert list_severities(findings(status, status["wal_deleted_ms"]["n1"] + WAL_DELETED_ERROR_MS)) == ["warning"]
