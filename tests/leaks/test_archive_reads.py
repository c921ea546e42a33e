"""Tests that the errors of archive reads leave their threads without forming cycles."""

import asyncio
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cluster.node.archive.reads import ArchiveReads
from tests.leaks.check import no_leaks


async def test_failed_reads_leave_no_cycle():
    missing, answered = Mock(side_effect=FileNotFoundError), asyncio.Event()
    archiver = Mock(take_downloads=lambda: [SimpleNamespace(cluster=None, name="a", read=missing)])
    reads = ArchiveReads(SimpleNamespace(on_turn=[], on_stored=lambda _: answered.set()), archiver, None)
    async with no_leaks(reads):
        reads.begin()
        await answered.wait()
        with pytest.raises(FileNotFoundError):
            await reads.ask(missing)
        reads.stop()
