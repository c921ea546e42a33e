"""Tests that lost code is reported, and that `moot space restore-code` restores it on a real node."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from cluster.cli.space import restore_code
from cluster.client import connect
from cluster.documents.deploy.bundle import FILE_BYTES_MAX, Bundle, code_hash, from_source
from cluster.documents.http.static_files import IMMUTABLE_FILE
from cluster.errors import CodeMissing, InvalidRequest
from cluster.shard.storage.engine import Batch, Family
from cluster.tools.status import lost_code
from cluster.v1 import admin_pb2
from tests.cli.companion import called_apart
from tests.cli.stub_cluster import StubCluster
from tests.node.membership.founding import a_cluster
from tests.stored_bundles import stored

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

        bundles = [stored(from_source(SOURCE.format(each), name="note"), 5, pinned=False).encode() for each in (1, 2)]
        old, new = map(code_hash, bundles)
        for bundle in bundles:
            await client.admin("DeploySpace", space="notes", bundle=bundle, as_stored=True)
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
        refused = await restore(3)
        assert (refused.code, "the CLI of the release that deployed it" in refused.json["error"]["message"]) == (4, True)
        assert (await restore(2)).json == {"restored": [new.hex()]}
        assert (await restore(1)).json == {"restored": [old.hex()]}
        assert (await restore(1)).json == {"restored": []}
        assert not await reported()
        assert node.core.metadata.space("notes") == space
        await client.admin("DeploySpace", space="notes", bundle=from_source(SOURCE.format(2), name="note").encode())
        await client.create("notes", "a")


async def test_code_is_not_lost_while_another_node_has_it(monkeypatch: pytest.MonkeyPatch) -> None:
    statuses: Any = {"n1": admin_pb2.GetStatusResponse(code_lost=[{"code_hash": b"a"}]), "n2": admin_pb2.GetStatusResponse()}
    monkeypatch.setattr(lost_code, "ask_one", AsyncMock(side_effect=[admin_pb2.GetBundleResponse(), InvalidRequest("no code")]))
    assert not await lost_code.find_lost(statuses)
    assert len(await lost_code.find_lost(statuses)) == 1


SITE = {
    "site/static/.well-known/a": b"",
    "site/static/assets/index-B7xq2LmA.js": b"",
    "site/static/build/a.js": b"",
    "site/static/lib/dist/a.js": b"",
}


@pytest.mark.parametrize(
    ("format", "pin", "omitted", "entry"),
    [
        (4, '# moot: edition = "0.4"\n', (".well-known", "build", "dist", IMMUTABLE_FILE), "site"),
        (6, "", ("build",), "site:Note"),
        (6, "", ("build", "dist"), "site"),
    ],
)
def test_an_old_bundle_is_rebuilt_with_its_pin_and_without_what_it_left_out(monkeypatch, tmp_path, format, pin, omitted, entry):
    source = SITE | {"site/__init__.py": (pin + SOURCE.format(1)).encode()}
    unbundled = {
        "site/static/tests/large.json": bytes(FILE_BYTES_MAX + 1),
        "site/static/.vite/manifest.json": b'{"index.html": {"file": "assets/index-B7xq2LmA.js", "name": "index"}}',
    }
    for path, content in (source | unbundled).items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_bytes(content)
    files = source | {IMMUTABLE_FILE: b"site/static/assets/index-B7xq2LmA.js"}
    kept = tuple(sorted(file for file in files.items() if set(file[0].split("/")).isdisjoint(omitted)))

    restore_bundles = AsyncMock(return_value=[])
    monkeypatch.setattr(restore_code, "restore_bundles", restore_bundles)
    assert StubCluster(monkeypatch, tmp_path).moot(f"space restore-code {entry}").code == 0
    _, candidates = restore_bundles.call_args.args
    assert stored(Bundle(entry, kept), format, pinned=bool(pin)).encode() in candidates
