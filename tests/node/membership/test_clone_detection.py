"""Tests for starting two copies of one data directory, as happens when a virtual machine is cloned."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path

import pytest

from cluster.errors import IdentityFenced
from cluster.node.membership.data_directory import load_directory_identity
from tests.node.membership.founding import a_cluster, comes, known, prepared

pytestmark = pytest.mark.slow


async def test_a_copy_does_not_start_while_the_original_runs(tmp_path: Path) -> None:
    async with a_cluster(tmp_path, placement="off") as (n1, address):
        original = prepared(tmp_path / "original", join=(address,))
        await original.start()
        await original.stop()
        shutil.copytree(tmp_path / "original", tmp_path / "copy")
        before = load_directory_identity(tmp_path / "copy")
        original = prepared(tmp_path / "original")
        await original.start()
        try:
            await comes(lambda: original.node in n1.core.connected and n1.node in original.core.connected)
            port = original.config.peer_port
            await comes(lambda: known(n1, "n2").peer_port == port)  # the new address is registered after the connection
            with pytest.raises(IdentityFenced, match="n2 is already running"):
                await prepared(tmp_path / "copy").start()
            assert load_directory_identity(tmp_path / "copy") == before, "it was no boot"
            assert known(n1, "n2").peer_port == port
            assert original.node in n1.core.connected
        finally:
            await original.stop()


async def test_only_one_of_two_copies_that_start_together_continues(tmp_path: Path) -> None:
    async with a_cluster(tmp_path, placement="off") as (n1, address):
        first = prepared(tmp_path / "first", join=(address,))
        await first.start()
        await first.stop()
        shutil.copytree(tmp_path / "first", tmp_path / "second")
        copies = [prepared(tmp_path / "first"), prepared(tmp_path / "second")]
        await asyncio.gather(*(copy.start() for copy in copies))
        lives = [asyncio.ensure_future(copy.wait()) for copy in copies]
        async with asyncio.timeout(20):
            (ended,), (going_on,) = await asyncio.wait(lives, return_when=asyncio.FIRST_COMPLETED)
        loser, survivor = copies[lives.index(ended)], copies[lives.index(going_on)]
        await loser.stop()
        try:
            with pytest.raises(IdentityFenced, match="start it again"):
                ended.result()
            await comes(lambda: n1.node in survivor.core.connected and known(n1, "n2").peer_port == survivor.config.peer_port)
            assert not going_on.done()
        finally:
            await survivor.stop()
