"""Tests that lost code is reported, and that `moot space restore-code` restores it on a real node."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from cluster.client import connect
from cluster.documents.deploy.bundle import code_hash, from_source
from cluster.errors import CodeMissing, InvalidRequest
from cluster.shard.storage.engine import Batch, Family
from cluster.tools.status import lost_code
from cluster.v1 import admin_pb2
from tests.cli.companion import called_apart
from tests.node.membership.founding import a_cluster

SOURCE = "from cluster import Document, anyone\n\nclass Note(Document, version={}):\n    gate = anyone\n"


@pytest.mark.slow
async def test_code_of_an_earlier_release_is_restored_without_a_deployment(tmp_path: Path) -> None:
    async with (
        a_cluster(tmp_path) as (node, _),
        connect(address := f"127.0.0.1:{node.config.client_port}", principal="ann@acme", call_timeout_ms=60_000) as client,
    ):

        async def moot(*words: str) -> Any:
            return await called_apart(*words, "--json", "--address", address, cwd=tmp_path)

        async def restore(version: int) -> Any:
            (tmp_path / "note.py").write_text(SOURCE.format(version))
            return await moot("space", "restore-code", str(tmp_path / "note.py"))

        async def reported() -> dict[str, str]:
            findings = (await moot("status")).json["findings"]
            return {each["severity"]: each["text"] for each in findings if each["about"] == "lost_code"}

        bundles = [replace(from_source(SOURCE.format(each), name="note"), format=5).encode() for each in (1, 2)]
        old, new = map(code_hash, bundles)
        for bundle in bundles:
            await client.admin("DeploySpace", space="notes", bundle=bundle)
        assert not await reported()
        space, programs = node.core.metadata.space("notes"), node.core.programs
        for code in (old, new):
            batch = Batch()
            batch.delete(Family.BUNDLES, code)
            programs._bundles._engine.write(batch)
            programs._programs.discard(code)
            with pytest.raises(CodeMissing):
                programs.get(code)
        found = await reported()
        assert f"{new.hex()[:12]} of space notes" in found["error"]
        assert f"{old.hex()[:12]} of space notes" in found["warning"]
        assert (await restore(3)).code == 4
        assert (await restore(2)).json == {"restored": [new.hex()]}
        assert (await restore(1)).json == {"restored": [old.hex()]}
        assert (await restore(1)).json == {"restored": []}
        assert not await reported()
        assert node.core.metadata.space("notes") == space
        await client.create("notes", "a")


async def test_code_is_not_lost_while_another_node_has_it(monkeypatch: pytest.MonkeyPatch) -> None:
    statuses: Any = {"n1": admin_pb2.GetStatusResponse(code_lost=[{"code_hash": b"a"}]), "n2": admin_pb2.GetStatusResponse()}
    monkeypatch.setattr(lost_code, "ask_one", AsyncMock(side_effect=[admin_pb2.GetBundleResponse(), InvalidRequest("no code")]))
    assert not await lost_code.find_lost(statuses)
    assert len(await lost_code.find_lost(statuses)) == 1
