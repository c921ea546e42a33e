"""Tests for aggregates over HTTP, as the pages of the aggregated documents request them."""

from __future__ import annotations

from pathlib import Path

from cluster.examples import leaderboard, market
from tests.router.http_serving import browsing

GAMES = Path(leaderboard.__file__).read_text()
AUCTIONS = Path(market.__file__).read_text()


async def test_a_page_gets_an_aggregate_below_the_address_of_its_document() -> None:
    async with browsing() as browser:
        browser.backend.deploy("games", GAMES)
        browser.backend.create("games", "one", "ann@acme")
        browser.who = "bob@acme"
        found = await browser.get("/games/one/-aggregate/Leaderboard")
        assert (found.status, found.headers["content-type"], found.headers["cache-control"]) == (
            200,
            "application/json",
            "no-store",
        )
        value = {"games": 0, "best": [], "played": {}}
        assert found.json == {"complete": True, "documents": 0, "left_out": 0, "value": value}
        assert (await browser.request("HEAD", "/games/one/-aggregate/Leaderboard")).headers["content-length"] == str(
            len(found.body)
        )
        unknown = await browser.get("/games/one/-aggregate/Losers")
        assert (unknown.status, unknown.reason) == (400, "INVALID_REQUEST")


async def test_a_page_finds_documents_by_an_index() -> None:
    async with browsing() as browser:
        browser.backend.deploy("auctions", AUCTIONS)
        for number in range(5):
            browser.backend.create("auctions", f"a{number}", "ann@acme", b'{"title":"thing %d"}' % number)
        browser.who = "bob@acme"
        listed = "/auctions/a1/-aggregate/Market/listed"
        page = await browser.get(f"{listed}?closed=false&start=0&reverse=true&limit=2")
        assert (page.status, page.headers["cache-control"]) == (200, "no-store")
        assert (page.json["complete"], page.json["left_out"]) == (True, 0)
        assert page.json["rows"][0] == {"document": "a4", "value": {"title": "thing 4", "closed": False, "cents": 0}}
        rest = await browser.get(f"{listed}?closed=false&start=0&reverse=true&after={page.json['next']}")
        assert ([row["document"] for row in rest.json["rows"]], rest.json["next"]) == (["a2", "a1", "a0"], "")
        for mine in ("Market/mine", "Market.mine"):
            assert (await browser.get(f"/auctions/a1/-aggregate/{mine}")).json["rows"] == []
        for wrong in ("?colour=red", "?closed=perhaps", "?limit=0", "?after=x", "/more"):
            refused = await browser.get(f"{listed}{wrong}")
            assert (refused.status, refused.reason) == (400, "INVALID_REQUEST")


async def test_the_gate_of_the_aggregate_is_checked() -> None:
    async with browsing() as browser:
        gated = GAMES.replace("    gate = anyone\n\n    games =", GATED + "\n    games =")
        assert gated != GAMES
        browser.backend.deploy("games", gated)
        browser.who = "ann@acme"
        assert (await browser.get("/games/one/-aggregate/Leaderboard")).status == 200
        browser.who = "eve@elsewhere"
        assert (await browser.get("/games/one/-aggregate/Leaderboard")).status == 403


GATED = """    @read.gate
    def members(self, who: Principal) -> bool:
        return who.authority == "acme"
"""
