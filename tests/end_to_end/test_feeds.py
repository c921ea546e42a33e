"""Tests that feeds on real nodes resume after a leader is killed: automatically in programs, and from a token in the CLI."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import chaos.documents
from chaos.live.processes import LiveCluster
from cluster.client import Client
from cluster.foundation.command_errors import Exit
from tests.end_to_end.clusters import run_moot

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
    once = await run_moot(live, "space", "feed", "score", "Scores", "--once")
    *lines, last = map(json.loads, once.out.splitlines())
    assert (once.code, {line["document"] for line in lines}) == (Exit.DONE, set(KEYS) - {"s5"})
    again = await run_moot(live, "space", "feed", "score", "Scores", "--once", "--after", last["after"])
    assert (again.code, again.json["caught_up"]) == (Exit.DONE, True)
    refused = await run_moot(live, "space", "feed", "score", "Scores", "--after", "nonsense")
    assert refused.code == Exit.REFUSED
