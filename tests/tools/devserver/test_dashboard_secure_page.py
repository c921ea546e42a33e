"""Tests for the unhappy paths of `moot dashboard` in a browser, with a secure cluster of three nodes behind a context."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster, until
from cluster.client.context_file import Context
from cluster.client.trust import cluster_authorities
from cluster.documents.deploy.bundle import Bundle
from cluster.errors import HandlerFailed
from cluster.v1 import admin_pb2
from tests.cli.terminal import environment
from tests.tools.devserver.browser import CHROMIUM, Tab, browsing
from tests.tools.devserver.dashboard_input import OVERFLOW, click, shows, type_into
from tests.tools.devserver.gestures import PHONE, enter_text, query, resize

pytestmark = [
    pytest.mark.slow,
    pytest.mark.extended,
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; these tests are about a page in a browser"),
]

SHOP = b"""
from datetime import timedelta

from moot import Command, Document, anyone, field, on


class Shop(Document):
    gate = anyone

    stock: dict[str, int] = field.public()
    notes: list[str] = field.public()

    @on.message
    def note(self, ctx: Command, text: str) -> None:
        self.notes.append(text)

    @on.message
    def take(self, ctx: Command, item: str) -> None:
        self.stock[item] -= 1

    @on.message
    def arm(self, ctx: Command) -> None:
        ctx.after(timedelta(milliseconds=1), self.ring)

    @on.alarm
    def ring(self, ctx: Command) -> None:
        self.stock["bell"] += 1
"""
LONG_KEY = "warehouse-" * 20
SUBMIT = "#node-change [type=submit]"
SEND = "form:has([name=channel])"


@asynccontextmanager
async def dashboard_of(live: LiveCluster, folder: Path, name: str, role: int, **scope: str) -> AsyncIterator[str]:
    """Run `moot dashboard --context` for a user with this role, and yield the URL that it prints."""
    async with live.client() as client:
        await client.admin("GrantRole", principal=f"{name}@staff", role=role, **scope)
        made = await client.admin("CreateToken", principal=f"{name}@staff", duration_ms=3_600_000)
    Context(tuple(live.addresses), cluster_authorities(made.authority), made.token).save(folder / f"{name}.toml")
    command = (sys.executable, "-m", "cluster", "dashboard", "--context", f"{name}.toml", "--port", "0", "--json")
    process = await asyncio.create_subprocess_exec(*command, cwd=folder, env=environment(), stdout=asyncio.subprocess.PIPE)
    assert process.stdout is not None
    try:
        yield json.loads(await process.stdout.readline())["url"]
    finally:
        process.kill()
        await process.communicate()


async def a_pasted_key_connects(tab: Tab, url: str) -> None:
    await shows(tab, "#lost", "the access key is missing")
    assert "Loading" not in await shows(tab, "main", "")
    assert await tab.run(OVERFLOW) == 0
    await tab.call("Page.navigate", url=url)
    await shows(tab, "#nodes", "n3")
    assert await tab.run("[location.hash, document.querySelector('#lost').hidden]") == ["#/", True]


async def a_refused_drain_shows_the_error_until_its_cause_is_gone(tab: Tab, live: LiveCluster) -> None:
    async def set_standing(node: str, standing: int, shown: str) -> None:
        await until(lambda: live.ask(live.nodes[0], "ChangeStanding", node_id=node, standing=standing), "a standing")
        await shows(tab, f"#nodes [data-key={node}]", shown)

    for node in ("n1", "n2"):
        await set_standing(node, admin_pb2.NODE_STANDING_DRAINING, "undrain")
    await click(tab, "#nodes [data-key=n3] button")
    await shows(tab, "#node-change code", "moot --context olga.toml node drain n3")
    await click(tab, SUBMIT)
    told = await shows(tab, "#node-change .told", "Refused")
    assert "error: n3 cannot be drained" in told
    assert "moot --context olga.toml node invite" in told
    assert await tab.run(OVERFLOW) == 0

    await set_standing("n1", admin_pb2.NODE_STANDING_ACTIVE, "alive")
    await tab.until(f"{query('#node-change .told')}.innerText === ''")
    await click(tab, "#nodes [data-key=n2] button")
    await click(tab, SUBMIT)
    assert "n2 is active" in await shows(tab, "#node-change .told", "Done")


async def a_double_click_sends_once_to_the_exact_key(tab: Tab, live: LiveCluster) -> None:
    await tab.run("location.hash = '#/documents/shop/pad%20'")
    await click(tab, "#document [data-key^=Send] summary")
    await type_into(tab, f"{SEND} [name=channel]", "note")
    await type_into(tab, f"{SEND} [name=value]", json.dumps({"text": f" {LONG_KEY} "}))
    await shows(tab, f"{SEND} code", LONG_KEY)
    for count in (1, 2):
        await click(tab, f"{SEND} [type=submit]", count)
    assert "committed at" in await shows(tab, f"{SEND} .told", "Done")
    assert await tab.run(OVERFLOW) == 0
    async with live.client() as client:
        assert [(await client.read("shop", key)).value["notes"] for key in ("pad", "pad ")] == [[], [f" {LONG_KEY} "]]


async def a_document_is_found_explained_and_reverted(tab: Tab, live: LiveCluster, name: str) -> None:
    key = f"of-{name}"
    async with live.client() as client:
        await client.create("shop", key, {})
        for text in ("tea", "milk"):
            await client.send("shop", key, "note", {"text": text})
    await tab.run("location.hash = '#/documents/shop'")
    await shows(tab, "#found", key)
    await type_into(tab, "#finder-key", key)
    await enter_text(tab, "#finder-text", "milk")
    await shows(tab, "#found-note", "Found in 1 of 1 document.")
    await click(tab, "#found a")
    await click(tab, ".value [data-key='1'] .leaf")
    await shows(tab, ".why li", "milk")
    await click(tab, ".log [data-key='1.2'] button")
    await click(tab, ".undo summary")
    await type_into(tab, ".undo [name=reason]", "sour")
    await shows(tab, ".undo code", f"moot --context {name}.toml doc repair shop/{key} --back-to 1.2 --reason=sour")
    await click(tab, ".undo [type=submit]")
    await shows(tab, ".undo .told", "Done")
    await shows(tab, ".log", "sour")
    assert await tab.run(OVERFLOW) == 0

    await live.ask(live.nodes[0], "EraseDocument", document={"space": "shop", "key": key}, reason="asked", history=True)
    await shows(tab, "#document .status", "was erased")
    await tab.until("!document.body.outerHTML.includes('milk')")
    await enter_text(tab, "#finder-text", "")
    await type_into(tab, "#finder-key", "")


async def a_pending_alarm_is_shown_beside_other_failures(tab: Tab, live: LiveCluster) -> None:
    async with live.client() as client:
        for key in (LONG_KEY, "pad"):
            await client.send("shop", key, "arm", {})
        await tab.run("location.hash = '#/spaces'")
        await shows(tab, ".space", "2 pending commands")
        for number in range(25):
            with pytest.raises(HandlerFailed):
                await client.send("shop", LONG_KEY, "take", {"item": f"item {number}"})
    await tab.call("Page.reload")
    await shows(tab, ".failure[data-state=failed]", "24 earlier occurrences")
    await click(tab, ".failure[data-state=pending] summary")
    await shows(tab, ".failure[data-state=pending] pre", "bell")
    assert await tab.run(OVERFLOW) == 0


async def errors_end_with_an_outage_and_drafts_and_pending_alarms_survive_it(tab: Tab, live: LiveCluster) -> None:
    await tab.run("location.hash = '#/documents/shop/pad'")
    await click(tab, "#document [data-key^=Send] summary")
    await type_into(tab, f"{SEND} [name=channel]", "arm")
    await live.kill_all()
    await shows(tab, "h1", "No node is reachable")
    await click(tab, f"{SEND} [type=submit]")
    await shows(tab, f"{SEND} .told", "The cluster is unavailable")
    await tab.run("location.hash = '#/spaces'")
    await shows(tab, "#spaces-error", "no node answered")
    await shows(tab, "#spaces-list", "shop")
    live.start_all()
    await live.healthy()
    await tab.until("!document.querySelector('#spaces :is(.complaint, .gap), .told .complaint')")
    assert await tab.run(query(f"{SEND} [name=channel]") + ".value") == "arm"
    told = await shows(tab, ".pending", "alarm ring")
    assert "moot --context olga.toml doc failures shop --repeat" in told


async def an_owner_reaches_the_space_without_the_status(tab: Tab, url: str) -> None:
    await tab.call("Page.navigate", url=url)
    await shows(tab, "h1", "Only observers")
    assert "Loading" not in await shows(tab, "main", "The owner of a space")
    await click(tab, "nav [data-view=spaces]")
    await type_into(tab, "#spaces-name", "shop")
    await click(tab, "#spaces-finder button")
    await shows(tab, ".space", "2 pending commands")
    await click(tab, "nav [data-view=documents]")
    await shows(tab, "#found-note", "Enter the name of a space")
    await enter_text(tab, "#finder-space", "other")
    await shows(tab, "#found-note .complaint", "other")


async def test_the_dashboard_of_a_secure_cluster_says_what_is_true_on_a_phone(tmp_path: Path) -> None:
    async with LiveCluster(tmp_path / "cluster", 3, shards=1, secure=True) as live:
        await live.deploy_bundle("shop", Bundle("shop", (("shop.py", SHOP),)).encode())
        async with live.client() as client:
            await client.admin("AddAuthority", name="staff")
            for key in ("pad", "pad ", LONG_KEY):
                await client.create("shop", key, {})
        async with (
            dashboard_of(live, tmp_path, "olga", admin_pb2.ROLE_OPERATOR) as url,
            browsing(url.partition("#")[0], tmp_path, ready="document.body") as tab,
        ):
            await resize(tab, PHONE)
            await a_pasted_key_connects(tab, url)
            await a_refused_drain_shows_the_error_until_its_cause_is_gone(tab, live)
            await a_double_click_sends_once_to_the_exact_key(tab, live)
            await a_document_is_found_explained_and_reverted(tab, live, "olga")
            await a_pending_alarm_is_shown_beside_other_failures(tab, live)
            await errors_end_with_an_outage_and_drafts_and_pending_alarms_survive_it(tab, live)
            async with dashboard_of(live, tmp_path, "owen", admin_pb2.ROLE_OWNER, space="shop") as owners:
                await an_owner_reaches_the_space_without_the_status(tab, owners)
                await a_document_is_found_explained_and_reverted(tab, live, "owen")
            await shows(tab, "#lost", "moot --context owen.toml dashboard")
            assert tab.complaints == []
