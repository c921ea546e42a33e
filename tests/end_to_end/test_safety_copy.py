"""Tests that documents can be exported from the safety copy of a recovery, as docs/quorum-loss.md describes."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster, until
from cluster.foundation.command_errors import Exit
from cluster.tools.local.examples import example
from tests.end_to_end.clusters import moot_tells, run_moot, soon

RECOVER = ("shards", "recover", "--lost", "n2,n3", "--unsafe", "--reason", "two disks died")


@pytest.mark.extended
async def test_a_document_that_the_cluster_no_longer_has_is_exported_from_a_safety_copy(tmp_path: Path) -> None:
    async with LiveCluster(tmp_path / "cluster", 3, shards=1) as live:

        async def succeeds(*arguments: str) -> None:
            done = await run_moot(live, *arguments)
            assert done.code == Exit.DONE, done.out

        n1, n2, n3 = live.nodes
        data = live.local.directory(n1) / "data"
        copies = data / "before-recovery"
        await live.deploy("counter", example("counter"))
        async with live.client(n1) as client:
            await client.create("counter", "kept")
            await client.send("counter", "kept", "add", {"amount": 987_654})
        await live.converged("counter", "kept", 2)
        await live.kill(n2)
        await live.kill(n3)
        await soon(lambda: succeeds(*RECOVER, "--dry-run"))
        assert not copies.exists()

        copies.touch()  # the node cannot create the directory
        refused = await run_moot(live, *RECOVER)
        assert (refused.code, refused.json["error"]["reason"]) == (Exit.REFUSED, "STORAGE_ERROR")
        assert not (await live.ask(n1, "SurveyReplicas")).barred
        copies.unlink()

        (copy,) = (await run_moot(live, *RECOVER)).json["safety_copies"]
        await moot_tells(live, "status", that=lambda told: told["safety_copies"] == {"n1": copy["expires_ms"]})
        await succeeds("doc", "erase", "counter/kept", "--reason", "a mistake")

        await live.kill(n1)  # no node is left for the copy to reach
        shutil.copytree(copy["path"], tmp_path / "salvage")
        shutil.rmtree(data)
        (tmp_path / "salvage").rename(data)
        (data / "store" / "FENCED").unlink()
        live.local.start(n1)
        await until(lambda: live.ask(n1, "GetStatus"), "the copy serves")
        await soon(lambda: succeeds(*RECOVER, "--no-safety-copy"))
        assert not copies.exists()
        await succeeds("space", "export", "counter", str(tmp_path / "counter.jsonl"))
        assert "987654" in (tmp_path / "counter.jsonl").read_text()
