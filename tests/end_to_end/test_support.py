"""Tests that a support bundle describes a secure cluster without including secrets or document contents."""

import asyncio
import json
import re
import zipfile
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster
from cluster.documents.deploy.bundle import from_source
from cluster.errors import HandlerFailed
from tests.cli.terminal import called
from tests.end_to_end.clusters import soon

CONTENTS = "the-diary-of-ann"
DIARY = """
from cluster import Command, Document, anyone, field, on

class Diary(Document, on_missing="create"):
    gate = anyone
    text: str = field.public("")

    @on.message
    def write(self, ctx: Command, text: str) -> None:
        self.text = text

    @on.message
    def stumble(self, ctx: Command, text: str) -> None:
        raise ValueError(text)
"""


def secrets_in(folder: Path) -> set[str]:
    """Every long word of the files that hold keys."""
    files = [*folder.rglob("secrets/*"), *folder.glob("*.secrets")]
    told = "\n".join(path.read_text().replace("\\n", "\n") for path in files)
    public = re.sub(r"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", "", told, flags=re.DOTALL)
    return set(re.findall(r"[A-Za-z0-9+/=_.-]{40,}", public))


async def test_a_bundle_has_neither_secrets_nor_contents(tmp_path):
    async with LiveCluster(tmp_path / "cluster", 2, shards=1, secure=True) as live:
        await live.deploy_bundle("diary", from_source(DIARY).encode())
        async with live.client() as ann:
            await ann.send("diary", "mine", "write", {"text": CONTENTS})
            with pytest.raises(HandlerFailed):
                await ann.send("diary", "mine", "stumble", {"text": CONTENTS})
        data = ("--data", str(tmp_path / "cluster"), "--json")
        seen = await asyncio.to_thread(called, "space", "errors", "diary", *data, cwd=tmp_path)
        assert CONTENTS in seen.out, "an operator sees what the bundle leaves out"
        written = tmp_path / "bundle.zip"

        async def of_both_nodes() -> dict[str, str]:
            written.unlink(missing_ok=True)
            told = (await asyncio.to_thread(called, "support", "bundle", str(written), *data, cwd=tmp_path)).json
            assert told["nodes_missing"] == []
            with zipfile.ZipFile(written) as bundle:
                files = {name: bundle.read(name).decode() for name in bundle.namelist()}
            assert all("moot_nodes_alive 2" in files[f"{node.node_id}/metrics.txt"] for node in live.nodes)
            return files

        files = await soon(of_both_nodes)
        assert written.stat().st_mode & 0o777 == 0o600, "it has names of people"
        for node in live.nodes:
            events = [json.loads(line)["event"] for line in files[f"{node.node_id}/log.jsonl"].splitlines()]
            assert "node_started" in events
            assert json.loads(files[f"{node.node_id}/settings.json"])["node_id"] == node.node_id
        failures = [each for node in live.nodes for each in json.loads(files[f"{node.node_id}/failures.json"])]
        assert {(each["space"], each["channel"], each["error"]) for each in failures} == {("diary", "stumble", "ValueError")}
        assert json.loads(files["status.json"])["nodes_total"] == 2
        hidden = await asyncio.to_thread(secrets_in, tmp_path / "cluster")
        assert len(hidden) > 5
        everything = "\n".join(files.values())
        assert [each for each in (CONTENTS, *hidden) if each in everything] == []
