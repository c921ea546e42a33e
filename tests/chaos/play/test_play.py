"""Tests for `moot play`: leader failure with several browsers on one page, access control, and the automated card player."""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from websockets.asyncio.client import connect
from websockets.exceptions import ConnectionClosed, InvalidStatus

from chaos.play import server
from chaos.play.guests import Guests, name_of
from chaos.play.house import HOUSE, HouseBot, move
from cluster.cli.local import play
from cluster.errors import Unauthenticated, Unavailable
from cluster.examples.cards import Cards
from cluster.foundation.session.identity import new_identity
from cluster.router import http_server
from cluster.router.http.guard import Site
from tests.cli.terminal import environment
from tests.tools.devserver.browser import CHROMIUM, Tab, browsing
from tests.tools.devserver.gestures import (
    DESKTOP,
    PHONE,
    button,
    enter_text,
    is_on_screen,
    mouse,
    offline,
    point_at,
    query,
    reload,
    resize,
    shows,
    tap,
)

SECRET = "0123456789abcdef"
NAMES = ("Ann", "Ben")
WIDE = "W" * 20
AREA = "document.querySelector('#write textarea')"
LINES = "document.querySelector('#messages').textContent"
LOADED = f"{LINES} && {AREA}.readOnly === false"
NEXT_GAME = """import("/guest.js").then(async ({ ask }) => ask("/api/game", { over: (await ask("/api/play")).game }))"""
PLAY_ON_THE_SIDE = """async (number) => {
  const { connect } = await import("/-/moot.js");
  const seats = [sessionStorage, { secret: "0123456789abcdef", name: "Idle" }].map(({ secret, name }) =>
    connect({ token: () => `${location.hash.slice(1)}.${secret}.${name}` }));
  const [mine, other] = seats.map((client) => client.document(`cards/side-${number}`));
  await mine.create();
  await other.send("sit");
  await mine.send("deal");
  let hasWon = false;
  for (let turn = 0; turn < 60 && !hasWon; turn++) {
    if (turn) await other.send("draw");
    const { hands, top, suit } = await mine.read();
    const cards = Object.values(hands).map(({ card }) => card);
    const card = cards.find((card) => card.rank === "8" || card.rank === top.rank || card.suit === suit);
    await (card ? mine.send("play", card) : mine.send("draw"));
    hasWon = Boolean(card) && cards.length === 1;
  }
  seats.forEach((client) => client.close());
  return hasWon;
}"""
"""Ann plays a game with somebody who never lays a card. The result is whether she has won."""


@pytest.fixture(scope="module", name="process")
def running_play(tmp_path_factory: pytest.TempPathFactory) -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, "-m", "cluster", "play", "--no-browser", "--json", "--port", "0"]
    with subprocess.Popen(
        command, cwd=tmp_path_factory.mktemp("play"), env=environment(), stdout=subprocess.PIPE, text=True
    ) as running:
        try:
            yield running
        finally:
            running.send_signal(signal.SIGINT)
            code = running.wait(timeout=60)
    assert code == 0


@pytest.fixture(scope="module")
def url(process: subprocess.Popen[str]) -> str:
    """The address of the page, as it is printed."""
    assert process.stdout is not None
    (printed,) = json.loads(process.stdout.readline())["urls"]
    return printed


@pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")
async def test_the_page_tells_the_truth_and_keeps_input(url: str, process: subprocess.Popen[str], tmp_path: Path) -> None:
    async with browsing(url, tmp_path, ready="document.querySelector('#door').open") as ann:
        ben = await ann.another(url)
        await enter(ann, "Ann")
        await enter(ben, WIDE)
        await check_that_each_click_does_one_thing(ann, ben)
        assert await ann.run(f"{query('#people')}.scrollWidth === {query('#people')}.clientWidth"), "a long name wraps"
        await check_that_messages_wait_for_the_network(ann, ben)
        await check_that_a_suspended_command_has_no_healthy_nodes(ann, process)
        await check_that_refused_input_is_kept(ann)
        assert ann.complaints + ben.complaints == []


async def check_that_each_click_does_one_thing(ann: Tab, ben: Tab) -> None:
    held = await point_at(ben, button("Join the game"))
    await mouse(ben, held, "mousePressed")
    await tap(ann, button("Join the game"))
    await tap(ann, button("Deal"), count=2)
    await ben.until(f"{query('#players')}.textContent.includes('Ann')")
    await mouse(ben, held, "mouseReleased")
    await ben.until(button("Deal"))
    await reload(ann)
    await ann.until(f"{query('#players')}.textContent.includes('{WIDE}') && {button('Deal')}")


async def check_that_messages_wait_for_the_network(ann: Tab, ben: Tab) -> None:
    async with offline(ann):
        await enter_text(ann, "#say input", "from the tunnel")
        await ann.until(f"{shows('Offline (unsaved changes)')} && {shows('Sending: from the tunnel')}")
        assert not await ann.run(f"{query('#people')}.checkVisibility()")
    await ben.until(f"{LINES}.includes('from the tunnel')")
    await ann.until(f"{shows('Connected')} && !{shows('Sending')}")


async def check_that_a_suspended_command_has_no_healthy_nodes(ann: Tab, process: subprocess.Popen[str]) -> None:
    process.send_signal(signal.SIGSTOP)
    try:
        await ann.until(f"{shows('moot play has stopped')} && !{query('#nodes .leads, #nodes .follows, #kill:enabled')}")
    finally:
        process.send_signal(signal.SIGCONT)
    await ann.until(f"{query('#nodes .leads')} && {shows('Connected')}")


async def check_that_refused_input_is_kept(ann: Tab) -> None:
    await resize(ann, PHONE)
    assert await is_on_screen(ann, query("main"))
    await tap(ann, query("nav [data-part=talk]"))
    await enter_text(ann, "#say input", "x" * 600)
    assert await ann.run(f"{query('#say input')}.value.length") == 600
    await ann.run(f"{query('#say input')}.removeAttribute('pattern')")  # so that the message is refused later
    await ann.run(f"{query('#say input')}.value = ' '.repeat(1_200_000) + 'x', {query('#say')}.requestSubmit()")
    await ann.until(shows("Not sent"))
    assert await is_on_screen(ann, query("#talk .wrong"))
    assert await ann.run(f"{query('#say input')}.value.length") == 1_200_001
    await enter_text(ann, "#say input", "shorter")
    await ann.until(f"{LINES}.includes('shorter') && !{shows('Not sent')}")

    await tap(ann, query("nav [data-part=write]"))
    await ann.run(f"{AREA}.value = ' '.repeat(1_200_000), {AREA}.dispatchEvent(new Event('input'))")
    await ann.until(f"{query('#write .wrong')}.textContent.includes('Editing has stopped')")


@pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")
@pytest.mark.extended
async def test_all_players_continue_when_the_leader_is_killed(url: str, tmp_path: Path) -> None:
    async with browsing(url, tmp_path, ready="document.querySelector('#door').open") as ann:
        tabs = ann, await ann.another(url)
        for tab, name in zip(tabs, NAMES, strict=True):
            await enter(tab, name)
        await ann.run(NEXT_GAME)  # another test may have used the table
        for tab in tabs:
            await reload(tab)  # an open page shows the old game until it next polls
            await tab.until(LOADED)
        await use(tabs, "before")
        for tab in tabs:
            await tap(tab, button("Join the game"))
        await ann.until(f"{query('#players')}.textContent.includes('Ben')")
        await tap(ann, button("Deal"))
        for tab in tabs:
            await tab.until("document.querySelectorAll('#hand .card').length === 5")

        await ann.until("!document.querySelector('#kill').disabled")
        await ann.run("document.querySelector('#kill').click()")
        for tab in tabs:
            told = await tab.until("document.querySelector('#news.shown')?.textContent")
            story = re.match(r"Ann killed the leader, (n\d)\. (n\d) took over", told)
            assert story is not None, told
            assert story[1] != story[2]

        await use(tabs, "after")
        turn = "!document.querySelector('#stock').disabled"
        await ann.until(turn)  # the house has played meanwhile
        await ann.run("document.querySelector('#stock').click()")
        await tabs[1].until(turn)
        await ann.until("!document.querySelector('#kill').disabled")  # the node is back
        for game in range(200):  # the cards are random, and each game has its own timeout
            if await ann.run(f"({PLAY_ON_THE_SIDE})({game})"):
                break
        for tab, name in zip(tabs, ("You", "Ann"), strict=True):
            await tab.until(f"document.querySelector('#players').textContent.includes('{name} ★1')")
        assert [tab.complaints for tab in tabs] == [[], []]


async def enter(tab: Tab, name: str) -> None:
    await resize(tab, DESKTOP)
    await tab.until("document.querySelector('#door').open")
    await tab.run(f"document.querySelector('#door input').value = {json.dumps(name)}")
    await tab.run("document.querySelector('#door .main').click()")
    await tab.until(LOADED)


async def use(tabs: tuple[Tab, Tab], when: str) -> None:
    """Everybody says something, and writes a word."""
    for tab, name in zip(tabs, NAMES, strict=True):
        await tab.run(f"document.querySelector('#say input').value = '{name} {when}'")
        await tab.run("document.querySelector('#say').requestSubmit()")
        await tab.run(f"{AREA}.focus()")
        await tab.call("Input.insertText", text=f"{name}-{when} ")
    for tab in tabs:
        for name in NAMES:
            await tab.until(f"{LINES}.includes('{name} {when}') && {AREA}.value.includes('{name}-{when} ')")
        await tab.until("document.querySelectorAll('#carets i').length === 1")


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"origin": "http://elsewhere.example"}, 403),
        ({"host": "elsewhere.example"}, 403),
        ({"sec-fetch-site": "cross-site"}, 403),
        ({"content-type": "text/plain"}, 400),
        ({"authorization": f"Bearer wrong.{SECRET}.Ann"}, 401),
        ({"authorization": ""}, 401),
    ],
    ids=str,
)
async def test_only_guests_on_the_play_page_can_kill_a_node(url: str, headers: dict[str, str], status: int) -> None:
    place, _, code = url.removeprefix("http://").partition("/#")
    before = await asked(place, "GET", "/api/play", {"host": place})
    while not any(node["leads"] for node in before[1]["nodes"]):  # the page has not heard yet who leads
        before = await asked(place, "GET", "/api/play", {"host": place})
    given = {"host": place, "content-type": "application/json", "authorization": f"Bearer {code}.{SECRET}.Ann", **headers}
    assert (await asked(place, "POST", "/api/kill", given))[0] == status
    after = await asked(place, "GET", "/api/play", {"host": place})
    assert [node["leads"] for node in after[1]["nodes"]] == [node["leads"] for node in before[1]["nodes"]]
    assert not any(node["away"] for node in after[1]["nodes"])


async def asked(place: str, method: str, path: str, headers: dict[str, str]) -> tuple[int, Any]:
    host, _, port = place.partition(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    lines = [f"{name}: {value}" for name, value in headers.items() if value]
    writer.write(
        "\r\n".join([f"{method} {path} HTTP/1.1", "connection: close", "content-length: 2", *lines, "", "{}"]).encode()
    )
    head, _, body = (await reader.read()).partition(b"\r\n\r\n")
    writer.close()
    return int(head.split()[1]), json.loads(body)


async def test_only_guests_on_the_play_page_can_open_sessions(url: str) -> None:
    place, _, code = url.removeprefix("http://").partition("/#")
    session_at = partial(connect, f"ws://{place}/-/session", proxy=None, subprotocols=["moot.v1"])
    with pytest.raises(InvalidStatus):
        await session_at(origin="http://elsewhere.example")
    for first in (
        "garbage",
        json.dumps({"open": {"session": "00" * 16}, "metadata": {"moot-principal": HOUSE}}),
        json.dumps({"open": {"session": "00" * 16}, "metadata": {"authorization": f"Bearer wrong.{SECRET}.Ann"}}),
    ):
        async with session_at() as session:
            await session.send(first)
            assert json.loads(await session.recv())["error"]["reason"] in ("INVALID_REQUEST", "UNAUTHENTICATED")
    async with session_at() as session:
        claimed = {"authorization": f"Bearer {code}.{SECRET}.Ann", "moot-principal": HOUSE}
        await session.send(
            json.dumps({"open": {"session": new_identity(time.time_ns() // 1_000_000, bytes(10)).hex()}, "metadata": claimed})
        )
        opened = json.loads(await session.recv())["opened"]
        assert name_of(opened["principal"]) == "Ann"
        assert "gateways" not in opened


async def test_other_viewers_do_not_notice_a_page_reconnecting(url: str) -> None:
    place, _, code = url.removeprefix("http://").partition("/#")
    session_at = partial(connect, f"ws://{place}/-/session", proxy=None, subprotocols=["moot.v1"])

    def opening(name: str, at: int) -> str:
        """The first frame of a page that shows its cursor. The same name is the same page."""
        watch = {"credit_bytes": 1 << 18, "presence": {"at": at}}
        return json.dumps(
            {
                "open": {"session": sessions[name], "resumes": True},
                "metadata": {"authorization": f"Bearer {code}.{name * 4}.{name}"},
                "operations": [{"id": 1, "document": {"space": "cursors", "key": "play"}, "watch": watch}],
            }
        )

    sessions = {name: new_identity(time.time_ns() // 1_000_000, name[:1].encode() * 10).hex() for name in ("Anna", "Benn")}
    async with session_at() as ben:
        await ben.send(opening("Benn", 0))
        async with session_at() as ann:
            await ann.send(opening("Anna", 1))
            while '"at":1' not in str(await ben.recv()):
                pass
            ann.transport.abort()
        async with session_at() as ann:
            await ann.send(opening("Anna", 2))
            told = ""
            while '"at":2' not in told:
                told = str(await ben.recv())
                assert "remove" not in told


async def test_a_client_that_never_sends_the_code_is_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "OPENING_S", 0.1, raising=False)
    monkeypatch.setattr(http_server, "HEAD_TIMEOUT_MS", 100)
    with socket.create_server(("127.0.0.1", 0)) as listening:
        port = listening.getsockname()[1]
        page = server.PlayServer(None, None, None, Guests(), ["127.0.0.1"], port)  # type: ignore[arg-type]
        serving = asyncio.create_task(page.serve([listening]))
        async with asyncio.timeout(20):
            for begun in (b"", b"GET / HTTP/1.1\r\nhost: "):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                writer.write(begun)
                assert await reader.read() == b""
                writer.close()
            async with connect(f"ws://127.0.0.1:{port}/-/session", proxy=None, subprotocols=["moot.v1"]) as session:
                with pytest.raises(ConnectionClosed):
                    await session.recv()
        serving.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await serving


async def test_a_game_is_announced_only_once_it_exists() -> None:
    client = Mock(create=AsyncMock(side_effect=Unavailable("no leader")))
    house = HouseBot(client)
    with pytest.raises(Unavailable):
        await house.next_game(0)
    assert house.game == 0


def test_a_name_alone_cannot_impersonate_another_guest() -> None:
    guests = Guests()

    def principal(secret: str = SECRET, name: str = "Ann", code: str = guests.code) -> str:
        return str(guests.principal_of(f"Bearer {code}.{secret}.{name}"))

    assert principal() == principal(code=guests.code.upper())
    assert name_of(principal(name="Zo%C3%AB%20%20B.")) == "Zoë B."
    assert len({principal(), principal(secret="f" * 16), principal(name="Ben"), HOUSE}) == 4
    for wrong in ({"code": ""}, {"secret": "short"}, {"name": ""}, {"name": "x" * 21}, {"name": "a%00b"}):
        with pytest.raises(Unauthenticated):
            principal(**wrong)


def test_the_automated_player_follows_the_rules_until_the_game_is_won() -> None:
    names = ("ann@acme", "ben@acme")
    game = Cards.simulate(by=names[0], seed=3)
    players = [game.visitor(name) for name in names]
    players[1].sit()
    players[0].deal()
    for number in range(400):
        view = players[number % 2].view()
        if view["winner"]:
            break
        channel, parameters = move(view)
        players[number % 2].send(channel, parameters)
    assert view["winner"] in names


def test_a_lan_page_is_served_at_the_addresses_of_this_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    class Status:
        isup = True

    class Address:
        def __init__(self, address: str) -> None:
            self.family = play.socket.AF_INET
            self.address = address

    found = {"lo": "127.0.0.1", "wlan0": "192.168.1.5", "docker0": "172.17.0.1", "ppp0": "8.8.8.8", "eth0": "169.254.3.4"}
    monkeypatch.setattr(play.psutil, "net_if_stats", lambda: dict.fromkeys(found, Status()))
    monkeypatch.setattr(play.psutil, "net_if_addrs", lambda: {name: [Address(each)] for name, each in found.items()})
    assert play._addresses() == ["192.168.1.5"]
    site = Site(7470, hosts=("127.0.0.1", "192.168.1.5"))
    site.check_host([(b"host", b"192.168.1.5:7470")])
    site.check_origin([(b"origin", b"http://192.168.1.5:7470")])
