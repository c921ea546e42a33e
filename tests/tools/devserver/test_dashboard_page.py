"""Tests for the page of `moot dashboard` in a browser, with a real cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import pytest

from chaos.live.processes import LiveCluster
from cluster.errors import PermissionDenied, Unavailable
from cluster.tools.dashboard import poller
from cluster.tools.dashboard.actions import Actions
from cluster.tools.local.connections import access_to_local
from cluster.tools.local.examples import example
from cluster.tools.status.status import overview_data
from tests.cli.scripted import ScriptedNode, scripted
from tests.cli.status.healthy_cluster import well
from tests.cli.terminal import patience
from tests.tools.devserver.browser import CHROMIUM, Tab, browsing
from tests.tools.devserver.dashboard_input import OVERFLOW, click, holding, shows
from tests.tools.devserver.dashboard_serving import dashboard
from tests.tools.devserver.gestures import enter_text, offline, query, resize
from tests.tools.devserver.projects import places_of

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; these tests are about a page in a browser"),
]

CONTROLS = {"button", "link", "textbox", "searchbox", "combobox", "slider", "checkbox", "img", "table", "DisclosureTriangle"}
SLIDER = "document.querySelector('#document input[type=range]')"
FAILURE = {"error_id": "e1", "traceback": "KeyError", "document": {"space": "shop", "key": "50%25 off"}}

SUBMIT = "#node-change [type=submit]"


async def nameless(tab: Tab) -> list[Any]:
    """Controls that a screen reader cannot name."""
    nodes = (await tab.call("Accessibility.getFullAXTree"))["nodes"]
    controls = [node for node in nodes if not node["ignored"] and node["role"]["value"] in CONTROLS]
    assert len(controls) > 5
    return [node for node in controls if not node.get("name", {}).get("value", "").strip()]


TYPE = """window.type_into = (selector, value) => {
  const input = document.querySelector(selector);
  input.value = value;
  for (const name of ["input", "change"]) input.dispatchEvent(new Event(name, { bubbles: true }));
};
window.fill = (form, fields) => {
  for (const [name, value] of Object.entries(fields)) type_into(`${form} [name=${name}]`, value);
};"""


@pytest.fixture
def patient() -> Iterator[None]:
    with patience():
        yield


async def text(tab: Tab, selector: str) -> str:
    return str(await tab.run(f"document.querySelector({selector!r}).innerText"))


async def a_pasted_key_connects(tab: Tab, url: str) -> None:
    await shows(tab, "#lost", "the access key is missing")
    await tab.call("Page.navigate", url=url)
    await tab.until("document.querySelector('#lost').hidden && location.hash === '#/documents/shop/100%'")


async def a_held_click_acts_although_a_refresh_would_move_its_button(tab: Tab, node: ScriptedNode) -> None:
    # In a page that scrolls, the browser would compensate for the new finding.
    await resize(tab, (1280, 2000))
    await shows(tab, "h1", "healthy")
    async with holding(tab, "#nodes button"):
        well([node], healthy=False, shards_under_replicated=[3])
        await tab.until("document.title.includes('degraded')")
    await shows(tab, "#node-change code", "moot node drain n1")
    await shows(tab, "#findings", "shard 3")


async def a_refused_drain_shows_the_error_of_the_command(tab: Tab, node: ScriptedNode) -> None:
    node.answers["ChangeStanding"] = [{"node_id": "n1", "blockers": [{"shard_id": 4}]}]
    await click(tab, SUBMIT)
    told = await shows(tab, "#node-change .told", "n1")
    assert told.startswith("Refused")
    assert "error: n1 cannot be drained: blocked by shard 4" in told


async def a_cut_network_is_shown_until_it_ends(tab: Tab) -> None:
    async with offline(tab):
        await tab.run("document.dispatchEvent(new Event('visibilitychange'))")  # the emulation spares an open stream
        await shows(tab, "#pulse", "not connected")
        await click(tab, SUBMIT)
        await shows(tab, "#node-change .told", "Outcome unknown")
        await click(tab, "#node-change .bar button")
        await click(tab, "#nodes button")
        await tab.until(query("#node-change .next[data-shape]"))
    await shows(tab, "#pulse", "live")
    await shows(tab, "#shards", "system")
    assert "not responding" not in await text(tab, "main")


async def every_shard_can_be_reached(tab: Tab) -> None:
    for last in (211, 249):
        await click(tab, "#shards .more")
        await tab.until(query(f"#shards [data-key='{last}']"))
    assert await tab.run(query("#shards .more")) is None


async def a_new_failure_leaves_an_open_traceback_as_it_is(tab: Tab, node: ScriptedNode) -> None:
    await tab.run("location.hash = '#/spaces'")
    await click(tab, ".failure summary")
    assert unquote(await tab.run("document.querySelector('.failure a').hash")) == "#/documents/shop/50%25 off"
    await tab.run("window.traceback = document.querySelector('.failure pre'); traceback.focus()")
    await tab.run("getSelection().selectAllChildren(traceback)")
    newer = [FAILURE | {"error_id": "e2"}, FAILURE | {"error_id": "e3", "time_ms": 5, "traceback": "ValueError"}]
    node.answers["ListSpaceErrors"] = [{"errors": [FAILURE, *newer]}]
    well([node])  # a change of the findings refreshes the spaces
    await shows(tab, ".failure", "ValueError")
    await shows(tab, ".failure[open] summary", "and 1 earlier occurrence")
    node.answers["ListSpaceErrors"] = [Unavailable("it is restarting")]
    well([node], healthy=False, shards_under_replicated=[3])
    await shows(tab, "#spaces-error", "it is restarting")
    assert await tab.run("[document.activeElement === traceback, String(getSelection()).trim()]") == [True, "KeyError"]


async def a_pending_alarm_is_shown_although_no_node_has_its_traceback(tab: Tab, node: ScriptedNode) -> None:
    node.answers["ListSpaceErrors"] = [{}]
    node.answers["ListFailures"] = [{"failures": [{"key": "main", "kind": "alarm", "channel": "ring", "error_id": "e4"}]}]
    well([node])
    assert "alarm ring" in await shows(tab, ".space", "1 pending command")


async def the_list_of_an_owner_follows_the_address(tab: Tab, node: ScriptedNode) -> None:
    node.answers["ListSpaces"] = [PermissionDenied("only observers may list the spaces")]
    await tab.run("location.hash = '#/documents'")
    await enter_text(tab, "input#finder-space", "a typo")
    await shows(tab, "#found-note", "a typo")
    await tab.run("location.hash = '#/documents/a link'")
    await shows(tab, "#found-note", "a link")


async def a_hidden_tab_frees_its_connection(tab: Tab) -> None:
    await tab.run("""{
      const original = fetch;
      window.fetch = (url, options) => {
        if (url.startsWith("/api/live")) window.stream = options.signal;
        return original(url, options);
      };
      document.dispatchEvent(new Event("visibilitychange"));
      Object.defineProperty(document, "hidden", { value: true });
    }""")
    await tab.until("stream.aborted")
    assert await text(tab, "#pulse") != "not connected"


async def test_the_page_says_what_is_true_and_a_refresh_disturbs_nothing(tmp_path: Path) -> None:
    async with scripted("n1") as (node,):
        well([node])
        node.answers["ListNodes"][0]["routers"] = [{"name": "r1", "gateway_address": "127.0.0.1:7500", "version": "0.5.0"}]
        node.answers["ListShards"] = [{"shards": [{"shard_id": number} for number in range(250)]}]
        node.answers["ListSpaces"] = [{"spaces": [{"name": "shop"}]}]
        node.answers["ListSpaceErrors"] = [{"errors": [FAILURE]}]
        node.answers["ListFailures"] = [{}]
        async with (
            dashboard(lambda: places_of([node]), key="sesame", actions=Actions(["--address", node.address])) as page,
            browsing(f"{page.url}#/documents/shop/100%", tmp_path, ready="document.body") as tab,
        ):
            await a_pasted_key_connects(tab, f"{page.url}#key=sesame")
            await click(tab, "nav [data-view=cluster]")
            assert (await shows(tab, "#routers tbody", "r1")).split() == ["r1", "127.0.0.1:7500", "0.5.0"]
            await a_held_click_acts_although_a_refresh_would_move_its_button(tab, node)
            await a_refused_drain_shows_the_error_of_the_command(tab, node)
            await a_cut_network_is_shown_until_it_ends(tab)
            await every_shard_can_be_reached(tab)
            await a_new_failure_leaves_an_open_traceback_as_it_is(tab, node)
            await a_pending_alarm_is_shown_although_no_node_has_its_traceback(tab, node)
            await tab.run("document.querySelector('.skip').click()")
            assert await tab.run("[location.hash, document.activeElement.id]") == ["#/spaces", "main"]
            await the_list_of_an_owner_follows_the_address(tab, node)
            await a_hidden_tab_frees_its_connection(tab)
            assert tab.complaints == []


async def test_a_page_shows_that_it_is_stale_until_the_next_status_arrives(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    answering = asyncio.Event()

    async def late(*arguments: Any) -> Any:
        await answering.wait()
        return await overview_data(*arguments)

    monkeypatch.setattr(poller, "overview_data", late)
    monkeypatch.setattr(poller, "ROUND_S", 0.1)
    async with scripted("n1") as nodes:
        well(nodes)
        async with dashboard(lambda: places_of(nodes)) as page, browsing(page.url, tmp_path, ready="document.body") as tab:
            await tab.until("document.querySelector('#pulse').textContent === 'slow'")
            assert await text(tab, "#late") == "A node is responding slowly."
            answering.set()
            await tab.until("document.querySelector('#late').hidden && document.querySelector('#nodes table')")
            assert "Only operators can see the load" in await text(tab, "#busy")


@pytest.mark.usefixtures("patient")
@pytest.mark.extended
async def test_an_operator_sees_what_is_wrong_and_how_a_document_came_to_be(tmp_path: Path) -> None:
    async with LiveCluster(tmp_path / "cluster", 3, shards=2) as live:
        await live.deploy("chat", example("chat"))
        way = access_to_local(live.local)
        async with (
            dashboard(lambda: way.routes, live.local, actions=Actions(["--data", str(live.local.folder)])) as page,
            browsing(page.url, tmp_path, ready="document.querySelectorAll('#shards tbody tr').length === 3") as tab,
        ):
            await tab.run(TYPE)

            # a healthy cluster, with the work of the last seconds
            async with live.client(principal="ann@acme") as client:
                await client.create("chat", "lobby", {"title": "Lobby"})
                for word in ("one", "two", "three"):
                    await client.send("chat", "lobby", "say", {"text": word})
            await tab.until("document.querySelector('#busy .of-handlers')?.innerText.includes('chat say')")
            await tab.until("document.querySelector('h1').innerText.includes('healthy')")
            assert await nameless(tab) == []

            # one that lost a node: the first thing on the page is what is wrong, with the command that mends it
            lost = live.nodes[2]
            await live.kill(lost)
            await tab.until(f"document.querySelector('.finding code').innerText === 'moot restart {lost.node_id}'")
            assert lost.node_id in await text(tab, ".finding")
            places = "[...document.querySelectorAll('main section')].filter((one) => one.checkVisibility())"
            assert await tab.run(f"{places}[0].contains(document.querySelector('.finding'))")
            assert await nameless(tab) == []

            # a document is found by the beginning of its key, when the shards have leaders again
            async with live.client(principal="ann@acme") as client:
                await client.read("chat", "lobby")
            await tab.run("location.hash = '#/documents/chat'")
            await tab.until("document.querySelector('#found a')")
            await tab.run("type_into('#finder-key', 'lob')")
            await tab.until("document.querySelectorAll('#found a').length === 1")
            await tab.run("document.querySelector('#found a').click()")
            await tab.until("document.querySelector('#document .value')?.innerText.includes('three')")

            # its past, as two people see it
            await tab.run("type_into('#document input[type=range]', 2)")
            await tab.until("!document.querySelector('#document .value').innerText.includes('two')")
            assert "one" in await text(tab, "#document .value")
            await tab.run("type_into('#document .who input', 'eve@acme')")
            await tab.until("document.querySelector('#document .value').innerText.includes('Lobby')")
            assert "one" not in await text(tab, "#document .value")

            # why a value is what it is
            await tab.run("[...document.querySelectorAll('.leaf')].find((one) => one.textContent === 'Lobby').click()")
            await tab.until("document.querySelector('.why li')?.innerText.includes('ann@acme')")
            assert await nameless(tab) == []

            # it is changed by hand, and put back: each form shows the command that does the same
            await tab.run("[...document.querySelectorAll('#document button')].find((one) => one.textContent === 'Now').click()")
            await tab.run("document.querySelector('.why details').open = true")
            await tab.until("document.querySelector('.why form')")
            await tab.run("fill('.why form', { value: '\"Cellar\"', reason: 'it moved' })")
            await tab.until(
                "document.querySelector('.why form code')?.innerText.includes('moot doc repair chat/lobby --patch')"
            )
            await tab.run("document.querySelector('.why form').requestSubmit()")
            await tab.until("document.querySelector('.why .told').innerText.startsWith('Done')")
            await tab.until("document.querySelector('#document .value').innerText.includes('Cellar')")
            await tab.run("type_into('#document input[type=range]', 1)")
            await tab.until("document.querySelector('.undo details').open = true")
            await tab.until("document.querySelector('.undo form')")
            await tab.run("fill('.undo form', { reason: 'it did not' })")
            last = await tab.run(f"{SLIDER}.max")
            await tab.run("document.querySelector('.undo form').requestSubmit()")
            await tab.until(f"{SLIDER}.max !== '{last}'")  # a new command must not close the form
            await tab.until("document.querySelector('.undo .told').innerText.startsWith('Done')")
            async with live.client(principal="ann@acme") as client:
                assert (await client.read("chat", "lobby")).value["title"] == "Lobby"
            assert await nameless(tab) == []

            # a phone scrolls down and not sideways
            await tab.call("Emulation.setDeviceMetricsOverride", width=390, height=844, deviceScaleFactor=1, mobile=True)
            for view in ("#/", "#/documents/chat/lobby", "#/spaces"):
                await tab.run(f"location.hash = '{view}'")
                await tab.until("[...document.querySelectorAll('.view')].some((one) => one.checkVisibility())")
                assert await tab.run(OVERFLOW) == 0, view
            assert tab.complaints == []
