"""Tests that all real nodes return the same aggregate, even after a leader is killed, and that the CLI shows it."""

from __future__ import annotations

import asyncio
import json
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest
from msgspec import to_builtins

import chaos.documents
import cluster.examples.leaderboard
import cluster.examples.market
from chaos.live.processes import LiveCluster
from cluster.errors import InvalidRequest, PermissionDenied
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


@pytest.mark.extended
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


async def test_a_scoped_measure_reaches_only_those_whom_the_scope_admits(live: LiveCluster) -> None:
    def get_total(query: str) -> bytes:
        with closing(HTTPConnection("127.0.0.1", live.running()[0].http_port, timeout=60)) as connection:
            connection.request("GET", f"/scores/any/-aggregate/Scores/total?as=ann@acme&{query}")
            return connection.getresponse().read()

    file, acme = Path(chaos.documents.__file__).with_name("scoreboard.py"), {"team": "acme"}
    await live.deploy("teams", Path(f"{file}:Team"))
    await live.deploy("scores", Path(f"{file}:Score"))
    async with live.client(principal="ann@acme") as client:
        await client.create("teams", "acme")
        await client.send("teams", "acme", "appoint", {"agents": ["ann@acme"]})
        for number, team in enumerate(("rival", "acme", "acme"), 1):
            await client.create("scores", f"s{number}", {"team": team, "number": number})

        assert (await client.aggregate("scores", "Scores.total", acme)).value == {"total": 5}
        shown = await run_moot(live, "space", "aggregate", "scores", "Scores.played", "team=acme", "--as", "ann@acme")
        assert (shown.code, shown.json["value"]) == (Exit.DONE, {"played": 2})
        assert json.loads(await asyncio.to_thread(get_total, "team=acme"))["value"] == {"total": 5}
        assert b"PERMISSION_DENIED" in await asyncio.to_thread(get_total, "team=rival")
        assert b"set only team" in await asyncio.to_thread(get_total, "team=acme&limit=1")
        with pytest.raises(InvalidRequest, match="`aggregate` for a scoped measure"):
            await client.find("scores", "Scores.best", acme)
        with pytest.raises(InvalidRequest, match=r"AGGREGATE\.MEASURE"):
            await client.aggregate("scores", "Scores", acme)

        async with client.query("scores", "Scores.total", acme) as watch:
            assert (await anext(watch)).view["value"] == {"total": 5}
            await client.send("scores", "s1", "move", acme)
            assert (await anext(watch)).view["value"] == {"total": 6}
            await client.send("teams", "acme", "appoint", {"agents": []})
            with pytest.raises(PermissionDenied):
                await anext(watch)
