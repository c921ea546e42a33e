"""Tests that the clients of real nodes take a new view at the same position when another document's policy changes."""

import asyncio
import json
import os
import time
from contextlib import AsyncExitStack
from uuid import uuid4

import pytest

from cluster.errors import PermissionDenied
from cluster.foundation.session.identity import new_identity
from cluster.shard.reads.viewers import DEFAULT_GROUP_LIMITS
from tests.node.core.roles.help_desk import AGENT, CUSTOMER, ORGS, TICKETS, code_of
from tests.router.live_serving import socket
from tests.tools.devserver.browser import CHROMIUM, browsing

pytestmark = pytest.mark.slow

TIMEOUT_S = 60


class Desk:
    """An organization and a ticket with the same key. Both the agent and the customer work there."""

    def __init__(self, client):
        self.client = client
        self.key = uuid4().hex

    async def open(self):
        await self.client.create(ORGS, self.key)
        await self.employ(AGENT, CUSTOMER)
        await self.client.create(TICKETS, self.key, {"org": self.key, "text": "Help"})
        self.position = (await self.client.send(TICKETS, self.key, "note", {"text": "secret"})).position

    async def employ(self, *agents):
        await self.client.send(ORGS, self.key, "employ", {"agents": agents, "members": [CUSTOMER]})

    async def dismiss_customer(self):
        """Return once the ticket hides its notes from the customer."""
        async with self.client.watch(TICKETS, self.key) as watch:
            await self.employ(AGENT)
            await change_where(watch, lambda view: "notes" not in view)


@pytest.fixture
async def desk(live):
    await live.deploy_bundle(ORGS, code_of("Organization"))
    await live.deploy_bundle(TICKETS, code_of("Ticket"))
    async with live.client(principal=CUSTOMER) as client:
        desk = Desk(client)
        await desk.open()
        yield desk


async def change_where(watch, holds):
    async with asyncio.timeout(TIMEOUT_S):
        async for change in watch:
            if holds(change.view):
                return change
    raise AssertionError("the watch was closed")


async def test_the_members_of_a_watch_group_follow_their_own_verdicts(live, desk):
    leader = await live.leader_of(TICKETS, desk.key)
    gateway = next(node for node in live.nodes if node != leader)
    async with AsyncExitStack() as stack:
        watches = {}
        for who in (CUSTOMER, AGENT):
            client = await stack.enter_async_context(live.client(gateway, principal=who))
            watches[who] = [client.watch(TICKETS, desk.key) for _ in range(DEFAULT_GROUP_LIMITS.viewers_min)]

        async def note(text, readers):
            sent = await client.send(TICKETS, desk.key, "note", {"text": text})
            for watch in readers:
                await change_where(watch, lambda view: view["notes"].endswith(text))
            return sent.position

        for text in ("a", "b", "c"):  # viewers join a group with a change
            position = await note(text, watches[CUSTOMER] + watches[AGENT])

        await desk.employ(AGENT)
        for watch in watches[CUSTOMER]:
            change = await change_where(watch, lambda view: "notes" not in view)
            assert (change.reset, change.position) == (True, position)
        await note("d", watches[AGENT])
        for watch in watches[CUSTOMER]:
            assert (await anext(watch)).patch == [], "the next note is hidden"

        await desk.employ(CUSTOMER)
        for watch in watches[CUSTOMER]:
            assert (await change_where(watch, lambda view: "notes" in view)).view["notes"] == "secretabcd"
        for watch in watches[AGENT]:
            with pytest.raises(PermissionDenied):
                await change_where(watch, lambda _: False)


async def test_a_resumed_watch_replaces_a_view_that_had_other_verdicts(live, desk):
    held = (await desk.client.read(TICKETS, desk.key)).value
    assert held["notes"] == "secret"
    await desk.dismiss_customer()

    async with desk.client.watch(TICKETS, desk.key, resume_after=desk.position) as watch:
        watch.view = held
        change = await anext(watch)
    assert (change.position, "notes" in change.view) == (desk.position, False)

    position = {"epoch": desk.position.epoch, "index": desk.position.index}
    operation = {"id": 1, "document": {"space": TICKETS, "key": desk.key}, "watch": {"resume_after": position}}
    name = new_identity(time.time_ns() // 1_000_000, os.urandom(10))
    hello = {"open": {"session": name.hex()}, "metadata": {"moot-principal": CUSTOMER}, "operations": [operation]}
    async with socket(live.nodes[0].http_port, first=hello) as session:

        async def next_view():
            while True:
                for event in (await session.message()).get("events", ()):
                    if "delta" in event:
                        assert event["delta"]["position"] == position
                        return event["delta"]["view"]

        assert "notes" not in await next_view()
        await desk.employ(CUSTOMER)
        assert (await next_view())["notes"] == "secret"


OFFLINE_PAGE = """(async () => {
  window.WebSocket = class extends WebSocket {
    constructor(...given) {
      if (%s) throw new Error("no network");
      super(...given);
    }
  };
  window.client = (await import("/-/moot.js")).connect({ principal: "%s", offline: true });
  window.ticket = client.document("tickets/%s", { arguments: %s });
  ticket.subscribe(() => {});
})()"""
STORED = """client.kept.views.save().then(() => new Promise((done) => {
  const request = client.kept.disk.database.transaction("views").objectStore("views").getAll();
  request.onsuccess = () => done(request.result.map(({ view }) => JSON.parse(view).notes ?? "hidden"));
}))"""


@pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")
async def test_an_offline_page_forgets_the_notes_at_its_next_connection(live, desk, tmp_path):
    url = f"http://127.0.0.1:{live.nodes[0].http_port}/-/moot.d.ts"
    async with browsing(url, tmp_path, ready="true") as tab:

        async def leave():
            await tab.run("void window.client?.close()")
            await tab.call("Page.navigate", url="about:blank")
            await tab.until("location.href === 'about:blank'")

        async def visit(who, *, is_cut=False, arguments="undefined"):
            await leave()
            await tab.call("Page.navigate", url=url)
            await tab.until("document.readyState === 'complete' && location.protocol === 'http:'")
            await tab.run(OFFLINE_PAGE % (json.dumps(is_cut), who, desk.key, arguments))
            return await tab.until("ticket.error?.reason ?? (ticket.view && (ticket.view.notes ?? 'hidden'))")

        for arguments in ("undefined", "{}"):  # each has a stored view of its own
            assert await visit(CUSTOMER, arguments=arguments) == "secret"
            stored = await tab.run(STORED)
        assert stored == ["secret", "secret"]
        await leave()
        await desk.dismiss_customer()
        assert await visit(CUSTOMER, is_cut=True) == "secret"
        assert await visit(CUSTOMER) == "hidden"
        assert await tab.run(STORED) == ["hidden"]

        assert await visit(AGENT) == "secret"
        assert "secret" in await tab.run(STORED)
        await desk.employ()
        assert await tab.until("ticket.error?.reason") == "PERMISSION_DENIED"
        assert "secret" not in await tab.run(STORED)
        assert tab.complaints == []
