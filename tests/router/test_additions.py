"""Tests for tally increments over HTTP and sessions: admitted ones count, and those with an unknown outcome are not retried."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.errors import Applied, Overloaded, Unavailable
from cluster.foundation.session.identity import new_identity
from tests.router.http_serving import Browser, browsing
from tests.router.live_serving import HELLO, socket

SONG = """
from cluster import Document, Principal, Tally, anyone, field, read

class Song(Document, on_missing="create"):
    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.agent != "stranger"

    @read.policy
    def is_fan(self, who: Principal) -> bool:
        return who.agent == "fan"

    plays: Tally = field.public(add=anyone)
    likes: Tally = field.public(add=is_fan)
"""


def deploy(browser: Browser) -> None:
    browser.backend.deploy("song", SONG)


async def test_a_post_increments_a_tally_and_returns_the_value() -> None:
    async with browsing() as browser:
        deploy(browser)
        assert (await browser.post("/song/a/-add/plays")).json == 1
        added = await browser.post("/song/a/-add/plays?by=41", b"what a beacon sends")
        assert (added.status, added.headers["cache-control"], added.json) == (200, "no-store", 42)


@pytest.mark.parametrize(
    ("who", "path", "status", "reason"),
    [
        ("stranger", "plays", 404, "NOT_FOUND"),
        ("stranger", "nothing", 404, "NOT_FOUND"),
        ("bob", "nothing", 404, "NOT_FOUND"),
        ("bob", "likes", 403, "PERMISSION_DENIED"),
        ("bob", "plays?by=0", 400, "INVALID_PAYLOAD"),
        ("bob", "plays?by=2147483648", 400, "INVALID_PAYLOAD"),
        ("bob", "plays?by=-1", 400, "INVALID_REQUEST"),
        ("bob", "plays?by=1.5", 400, "INVALID_REQUEST"),
        ("bob", "", 404, "NOT_FOUND"),
        ("bob", "no%20name", 404, "NOT_FOUND"),
    ],
)
async def test_an_invalid_increment_changes_nothing(who: str, path: str, status: int, reason: str) -> None:
    async with browsing() as browser:
        deploy(browser)
        await browser.post("/song/a/-add/plays")
        browser.who = f"{who}@acme"
        refused = await browser.post(f"/song/a/-add/{path}")
        assert (refused.status, refused.reason) == (status, reason)
        browser.who = "fan@acme"
        assert (await browser.post("/song/a/-add/plays")).json == 2


@pytest.mark.parametrize("error", [Unavailable("the leader was lost", applied=Applied.UNKNOWN), Overloaded("too many")])
async def test_the_gateway_never_retries_an_increment(error: Any) -> None:
    async with browsing() as browser:
        deploy(browser)
        browser.backend.failing = [error]
        assert (await browser.post("/song/a/-add/plays")).reason == error.reason
        assert (await browser.post("/song/a/-add/plays")).json == 1


async def test_an_increment_with_an_idempotency_key_is_rejected() -> None:
    async with browsing() as browser:
        deploy(browser)
        assert (await browser.post("/song/a/-add/plays", headers={"idempotency-key": "1"})).reason == "INVALID_REQUEST"
        assert (await browser.post("/song/a/-add/plays")).json == 1


async def test_a_session_increments_without_a_sequence_number() -> None:
    async with browsing() as browser:
        deploy(browser)
        first = {**HELLO, "open": {"session": new_identity(1, bytes(10)).hex()}}
        async with socket(browser.port, first=first) as page:
            for number, amount, value in ((1, {}, 1), (2, {"amount": 5}, 6)):
                add = {"id": number, "document": {"space": "song", "key": "a"}, "add": {"tally": "plays", **amount}}
                page.send({"operations": [add]})
                assert (await page.reply(number))["payload"] == value
