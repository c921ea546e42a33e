"""Tests that no `moot` command runs document code in the process of a node."""

from __future__ import annotations

import asyncio

import pytest

from tests.cli.companion import called_apart
from tests.cli.operated_node import operated_node
from tests.cli.terminal import called

pytestmark = pytest.mark.slow


async def test_document_code_beside_a_node_needs_a_companion(tmp_path):
    replay = "doc show clock/main --at 1"
    async with operated_node(tmp_path) as node:
        await node.moment()
        assert (await node.moot(replay)).code == 0

        with pytest.raises(AssertionError, match="shared the meter"):
            await asyncio.to_thread(called, *replay.split(), "--address", node.address, cwd=tmp_path)


async def test_an_exception_fails_the_test_and_a_patch_ends_with_its_command(tmp_path):
    with pytest.raises(AssertionError, match="Traceback"):
        await called_apart("--help", cwd=tmp_path, patches={"tests.cli.terminal.CliRunner": None})

    assert (await called_apart("--help", cwd=tmp_path)).code == 0
