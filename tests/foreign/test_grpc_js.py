"""Tests for Moot's gRPC server against the transport features of grpc-js. The cases are in `grpc_features.js`."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster
from tests.foreign import packages
from tests.foreign.commands import needs, run

pytestmark = [pytest.mark.extended, needs("node", "npm")]

JOURNAL = """
from moot import Command, Document, Refused, anyone, field, on

class Rejected(Refused):
    pass

class Journal(Document, on_missing="create"):
    gate = anyone
    lines: list[str] = field.public()

    @on.message
    def append(self, ctx: Command, line: str) -> None:
        self.lines.append(line)

    @on.message
    def reject(self, ctx: Command, line: str) -> None:
        raise Rejected(line)
"""


async def test_the_transport_features_of_grpc_js_work_with_a_node(tmp_path: Path) -> None:
    await asyncio.to_thread(packages.install)
    (tmp_path / "journal.py").write_text(JOURNAL)
    async with LiveCluster(tmp_path / "cluster", nodes=1, shards=1) as live:
        await live.deploy("journal", tmp_path / "journal.py")
        await run("node", str(packages.HERE / "grpc_features.js"), live.addresses[0], timeout_s=400)
