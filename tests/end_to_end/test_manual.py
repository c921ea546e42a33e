"""Tests that the manual's programs for bulk changes and data migration work as described against a real cluster."""

from __future__ import annotations

import asyncio
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster
from cluster.client.context_file import Context
from cluster.errors import HandlerRefused, PermissionDenied
from cluster.foundation.command_errors import Exit
from tests.cli.terminal import environment
from tests.end_to_end.clusters import run_moot, soon

DOCS = Path(__file__).parents[2] / "docs"


@pytest.fixture
async def here(live: LiveCluster, tmp_path: Path) -> Path:
    """A folder in which programs find the cluster, as after `moot up`."""
    (tmp_path / ".moot").mkdir()
    Context(tuple(live.addresses), principal="tester@chaos").save(tmp_path / ".moot" / "context.toml")
    return tmp_path


def printed(page: str, folder: Path) -> None:
    """Save the files of a page."""
    for name, source in re.findall(r"^```python\n# (\w+\.py)\n(.*?)^```", (DOCS / page).read_text(), re.MULTILINE | re.DOTALL):
        (folder / name).write_text(source)


async def run(folder: Path, *arguments: str) -> str:
    """Run a Python program to its end."""
    done = await asyncio.to_thread(
        subprocess.run,
        [sys.executable, *arguments],
        cwd=folder,
        env=environment(),
        capture_output=True,
        text=True,
        timeout=90,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


async def test_a_program_changes_all_documents_once_although_it_failed_before(live: LiveCluster, here: Path) -> None:
    printed("authoring/many-documents.md", here)
    await live.deploy("items", here / "items.py")
    keys = [f"tea {number}" for number in range(40)]
    async with live.client() as client:
        for key in keys:
            await client.create("items", key, {"cents": 200})
        noted, unnoted = keys[:10], keys[10:15]  # as a program leaves them that is killed
        for key in (*noted, *unnoted):
            await client.send("items", key, "rise", {"name": "spring 2031", "percent": 10})
        (here / "done.txt").write_text("".join(f"{key}\n" for key in noted))
        positions = [(await client.read("items", key)).position for key in noted]
        await client.create("items", "gold", {"cents": str(2**63 - 1)})  # it cannot rise
        assert (await run(here, "raise_prices.py")).startswith("gold: ")
        assert [(await client.read("items", key)).value for key in keys] == [{"cents": 220}] * len(keys)
        assert [(await client.read("items", key)).position for key in noted] == positions
    assert sorted((here / "done.txt").read_text().split("\n")) == ["", *sorted(keys)]
    listed = await run_moot(live, "doc", "list", "items", "--prefix", "tea 1", "--limit", "0")
    assert listed.code == Exit.DONE
    assert {each["document"] for each in listed.json["documents"]} == {
        f"items/{key}" for key in keys if key.startswith("tea 1")
    }


async def test_reading_a_document_gives_it_the_new_version(live: LiveCluster, here: Path) -> None:
    """So a program can have all documents changed by a certain day."""
    printed("authoring/many-documents.md", here)
    await live.deploy("upgraded", here / "items.py")
    async with live.client() as client:
        created = (await client.create("upgraded", "tea", {"cents": 200})).position
        code = (
            (here / "items.py")
            .read_text()
            .replace("cents: int = field.public()", "cents: int = field.public()\n    sold: int = 0")
        )
        (here / "items.py").write_text(code.replace('space="items"', 'space="items", version=2'))
        await live.deploy("upgraded", here / "items.py")

        async def upgraded() -> None:  # as soon as a quorum has compiled the code
            assert (await client.read("upgraded", "tea")).position.index == created.index + 1

        await soon(upgraded)


async def test_exported_documents_are_imported_once_and_only_by_the_importer(live: LiveCluster, here: Path) -> None:
    printed("moving.md", here)
    exported = {
        "notes": {"owner": "ann@acme", "text": "tea", "changed": "2030-01-31T12:00:00.123456+00:00"},
        "rooms": {"lines": [{"who": "ann@acme", "text": "hello"}, {"who": "bob@acme", "text": "hi"}]},
    }
    for space, fields in exported.items():
        await live.deploy(space, here / f"{space}.py")
        lines = [json.dumps({"key": f"k{number}", "fields": fields}) for number in range(3)]
        (here / f"{space}.jsonl").write_text("\n".join(lines))
        for imported, existing in ((3, 0), (0, 3)):
            done = await run_moot(live, "space", "import", space, str(here / f"{space}.jsonl"), "--as", "import@staff")
            assert (done.json["imported"], done.json["existing"]) == (imported, existing), done.out
    async with live.client(principal="ann@acme") as ann:
        note = (await ann.read("notes", "k0")).value
        assert note == {"owner": "ann@acme", "text": "tea", "changed": "2030-01-31T12:00:00.123Z"}
        room = (await ann.read("rooms", "k2")).value
        assert [line["text"] for line in room["lines"].values()] == ["hello", "hi"]
        await ann.create("notes", "own", {"text": "mine", "owner": "bob@acme"})
        assert (await ann.read("notes", "own")).value["owner"] == "ann@acme"
        with pytest.raises(HandlerRefused):
            await ann.create("rooms", "forged", exported["rooms"])
    async with live.client(principal="bob@acme") as bob:
        with pytest.raises(PermissionDenied):
            await bob.read("notes", "k0")
