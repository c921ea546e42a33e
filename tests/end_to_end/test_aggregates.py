"""Tests that all real nodes return the same aggregate, even after a leader is killed, and that the CLI shows it."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from msgspec import to_builtins

import cluster.examples.leaderboard
import cluster.examples.market
from chaos.live.processes import LiveCluster
from cluster.errors import InvalidRequest
from cluster.foundation.command_errors import Exit
from tests.end_to_end.clusters import run_moot

GAMES = 24


@pytest.mark.extended
async def test_a_leaderboard_has_the_games_of_all_shards_also_after_a_leader_was_killed(live: LiveCluster) -> None:
    await live.deploy("games", Path(cluster.examples.leaderboard.__file__))

    async def play(number: int) -> int:
        await client.create("games", f"g{number}")
        return sum([(await client.send("games", f"g{number}", "throw")).value for _ in range(5)])

    async with live.client(principal="ann@acme") as client:
        points = await asyncio.gather(*(play(number) for number in range(GAMES)))
        before = await client.aggregate("games", "Leaderboard")
        assert (before.complete, before.documents, before.value["played"]) == (True, GAMES, {"ann@acme": GAMES})
        assert [row["value"]["points"] for row in before.value["best"]] == sorted(points, reverse=True)[:10]
        await live.kill(await live.leader_of("games", "g0"))
        assert await client.aggregate("games", "Leaderboard") == before
    shown = await run_moot(live, "space", "aggregate", "games", "Leaderboard")
    assert (shown.code, shown.json["value"], shown.json["documents"]) == (Exit.DONE, before.value, GAMES)
    unknown = await run_moot(live, "space", "aggregate", "games", "Losers")
    assert unknown.code == Exit.REFUSED


@pytest.mark.extended
async def test_pages_of_an_index_have_the_documents_of_all_shards_in_order(live: LiveCluster) -> None:
    await live.deploy("offers", Path(cluster.examples.market.__file__))

    async def offer(number: int) -> None:
        await client.create("offers", f"a{number:02d}", {"title": f"thing {number}"})
        await client.send("offers", f"a{number:02d}", "bid", {"cents": 100 - number})

    async with live.client(principal="ann@acme") as client, live.client(principal="bob@acme") as bob:
        await asyncio.gather(*(offer(number) for number in range(GAMES)))
        await bob.send("offers", "a07", "bid", {"cents": 200})
        keys, after = [], ""
        while len(keys) < GAMES:
            page = await client.find("offers", "Market.listed", {"closed": False}, limit=10, after=after)
            keys += [row["document"] for row in page.rows]
            assert (page.complete, bool(page.next)) == (True, len(keys) < GAMES)
            after = page.next
        assert keys == [f"a{number:02d}" for number in reversed(range(GAMES)) if number != 7] + ["a07"]
        assert [row["document"] for row in (await bob.find("offers", "Market.mine")).rows] == ["a07"]
        shown = await run_moot(live, "space", "find", "offers", "Market.listed", "closed=false", "--start", "200")
        assert (shown.code, [row["document"] for row in shown.json["rows"]]) == (Exit.DONE, ["a07"])
        with pytest.raises(InvalidRequest, match=r"Market has no index 'list'; available: listed, titles, mine"):
            await client.find("offers", "Market.list")
        with pytest.raises(InvalidRequest, match=r"cents: expected an integer"):
            await client.find("offers", "Market.listed", {"closed": False}, start="cheap")


async def test_a_watched_page_continues_after_a_leader_was_killed(live: LiveCluster) -> None:
    await live.deploy("watched", Path(cluster.examples.market.__file__))
    async with live.client(principal="ann@acme") as client:
        for number in range(GAMES):
            await client.create("watched", f"a{number:02d}", {"title": f"thing {number}"})
        async with client.query("watched", "Market.listed", {"closed": False}, limit=3, reverse=True) as watch:
            first = await anext(watch)
            assert [row["document"] for row in first.view["rows"]] == ["a23", "a22", "a21"]
            await live.kill(await live.leader_of("watched", "a03"))
            await client.send("watched", "a03", "bid", {"cents": 100})
            while watch.view["rows"][0]["document"] != "a03":  # if its gateway was killed, it gets the page as it was once more
                await anext(watch)
            version = watch.show({"where": {"closed": False}, "limit": 5, "reverse": True})
            while (longer := await anext(watch)).arguments != version:
                pass
            assert len(longer.view["rows"]) == 5
            found = await client.find("watched", "Market.listed", {"closed": False}, limit=5, reverse=True)
            assert longer.view == to_builtins(found)
        async with client.query("watched", "Market") as totals:
            assert (await anext(totals)).view == to_builtins(await client.aggregate("watched", "Market"))
