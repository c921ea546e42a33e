"""Tests that feeds on real nodes resume after a leader is killed: automatically in programs, and from a token in the CLI."""

from __future__ import annotations

import asyncio
import sqlite3
from pathlib import Path
from typing import Any

import pytest

import chaos.documents
import cluster.examples.market
from chaos.live.processes import LiveCluster
from cluster.client import Client
from cluster.foundation.command_errors import Exit
from tests.end_to_end.clusters import run_moot
from tests.project.code_blocks import blocks
from tests.router.serving import eventually

MANUAL = Path(__file__).parents[2] / "docs" / "authoring" / "queries.md"
KEYS = [f"s{number}" for number in range(12)]


async def put(client: Client, key: str, number: int) -> None:
    await client.send("score", key, "put", {"number": number})


async def test_a_feed_resumes_after_a_leader_is_killed_and_the_cli_resumes_from_a_token(live: LiveCluster) -> None:
    await live.deploy("score", Path(chaos.documents.__file__).with_name("score.py"))
    async with live.client() as client:
        for number, key in enumerate(KEYS, 1):
            await client.create("score", key, {"name": key})
            await put(client, key, number)
        copy: dict[str, Any] = {}
        feed = client.feed("score", "Scores")
        while len(copy) < len(KEYS):
            change = await anext(feed)
            copy[change.document] = change.value["number"]
        assert copy == {key: number for number, key in enumerate(KEYS, 1)}
        await live.kill(await live.leader_of("score", "s3"))
        await put(client, "s3", 100)
        while copy["s3"] != 100:
            change = await anext(feed)
            copy[change.document] = change.value["number"]
        await client.delete("score", "s5")
        while change.document != "s5" or change.value is not None:
            change = await anext(feed)
        await put(client, "s7", 200)
    shown = await run_moot(live, "space", "feed", "score", "Scores", "--after", change.after, "--count", "1")
    assert (shown.code, shown.json["document"], shown.json["value"]["number"]) == (Exit.DONE, "s7", 200)
    refused = await run_moot(live, "space", "feed", "score", "Scores", "--after", "nonsense")
    assert refused.code == Exit.REFUSED


async def test_words_are_found_in_a_copy_of_the_titles(live: LiveCluster, request: pytest.FixtureRequest) -> None:
    """With the program of docs/authoring/queries.md."""
    (program,) = [block for block in blocks(MANUAL, "python") if block.startswith("# titles.py")]
    names: dict[str, Any] = {}
    exec(program, names)
    titles = sqlite3.connect(":memory:")
    request.addfinalizer(titles.close)
    await live.deploy("auctions", Path(cluster.examples.market.__file__))
    async with live.client() as client:
        for key, title in {"a1": "A green vase", "a2": "Vases from Delft", "a3": 'The "green" door'}.items():
            await client.create("auctions", key, {"title": title})
        following = asyncio.create_task(names["follow_titles"](client, titles))
        await asyncio.sleep(0)  # it makes the table
        await eventually(
            lambda: {*names["auctions_with"](titles, "vas"), *names["auctions_with"](titles, "door")} == {"a1", "a2", "a3"},
            60_000,
        )
        before = titles.total_changes
        await client.send("auctions", "a1", "bid", {"cents": 5})
        await eventually(lambda: titles.total_changes > before, 60_000)
        following.cancel()
        await asyncio.wait([following])
    assert sorted(names["auctions_with"](titles, "vas")) == ["a1", "a2"]
    assert names["auctions_with"](titles, 'the "gr') == ["a3"]
    assert names["auctions_with"](titles, "reen") == []
