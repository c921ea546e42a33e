"""Tests for `moot up --secure`: it is used like a plain cluster, but rejects unauthenticated clients."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path
from typing import Any

import pytest

from cluster.client import connect
from cluster.errors import Unauthenticated
from cluster.foundation.command_errors import Exit
from cluster.tools.local.local_cluster import LocalCluster
from tests.cli.terminal import called, moot

pytestmark = pytest.mark.slow


async def use(folder: Path, nodes: list[Any]) -> None:
    """An application with the context file. It knows one node, which is killed."""
    first = nodes[0]["address"]
    with pytest.raises(Unauthenticated, match="TLS"):
        async with connect(first, principal="ann@acme"):
            pass
    async with connect(first, context=folder / ".moot" / "context.toml") as client:
        document = client.document("counter", "x")
        assert (await document.send("add", {"amount": 1})).value == 1
        await asyncio.to_thread(called, "kill", "1", cwd=folder)
        assert (await document.send("add", {"amount": 2})).value == 3
        assert client.address in (nodes[1]["address"], nodes[2]["address"])


def strangers_could_read(folder: Path) -> list[Path]:
    """What other users of the machine may open, or git would take."""
    subprocess.run(["git", "init", "--quiet", folder.parent], check=True)
    listed = subprocess.run(["git", "add", "--all", "--dry-run"], cwd=folder.parent, check=True, capture_output=True, text=True)
    return [*map(Path, listed.stdout.splitlines()), *(path for path in folder.rglob("*") if path.stat().st_mode & 0o077)]


def as_release_0_2_wrote_it(folder: Path) -> None:
    """With paths that hold only where it was made."""
    for path in (folder / "cluster.json", *folder.glob("node-*/moot.toml")):
        text = path.read_text().replace('"../moot.secrets"', f'"{folder}/moot.secrets"')
        path.write_text(text.replace('data_dir = "data"', f'data_dir = "{path.parent}/data"'))


def test_a_secure_cluster_is_used_like_an_insecure_one(tmp_path: Path) -> None:
    try:
        up = moot("up", "--secure", "--shards", "1", "--detach", "--json", cwd=tmp_path)
        assert up.code == Exit.DONE, up.out
        assert called("doc", "create", "counter/x", cwd=tmp_path).code == Exit.DONE
        asyncio.run(use(tmp_path, up.json["nodes"]))
        inspected = called("doc", "inspect", "counter/x", "--json", cwd=tmp_path).json
        assert [len(inspected["replicas"]), list(inspected["errors"])] == [2, ["n1"]]
        stranger = called("status", "--address", up.json["nodes"][1]["address"], "--json", cwd=tmp_path)
        assert (stranger.code, stranger.json["state"]) == (Exit.REFUSED, "refused")
        assert strangers_could_read(tmp_path / ".moot") == []
        data = str(tmp_path / ".moot" / "node-2" / "data")
        assert called("status", "--node-data", data, "--json", cwd=tmp_path).json["nodes_total"] == 3
        assert called("down", cwd=tmp_path).code == Exit.DONE
        moved = tmp_path / "moved"
        as_release_0_2_wrote_it(tmp_path / ".moot")
        (tmp_path / ".moot").rename(moved)
        assert moot("up", "--detach", "--data", str(moved), "--json", cwd=tmp_path).code == Exit.DONE
        assert called("doc", "read", "counter/x", "--data", str(moved), "--json", cwd=tmp_path).json["view"]["total"] == 3
        assert not (tmp_path / ".moot").exists()
        assert [path for path in moved.rglob("*.[tj]*") if str(tmp_path).encode() in path.read_bytes()] == []
    finally:
        for folder in (".moot", "moved"):
            called("down", "--data", folder, cwd=tmp_path)
    plain = tmp_path / "plain"
    LocalCluster.create(plain, 1)
    assert called("up", "--secure", "--data", str(plain), "--json", cwd=tmp_path).code == Exit.USAGE
