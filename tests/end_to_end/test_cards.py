"""An end-to-end test of a four-player card game across a leader failure, a code upgrade and client reconnects."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from operator import itemgetter
from pathlib import Path
from typing import Any

import pytest

from chaos.live.processes import WITHIN_S, LiveCluster, until
from cluster.client import Client, Watch
from cluster.foundation.session.client_events import Settings
from cluster.ids import Position
from cluster.tools.local.examples import example

NAMES = ("ann@acme", "ben@acme", "cleo@acme", "dan@acme")
SPACE, KEY = "stacked", "table"
PATIENT = Settings(operation_timeout_ms=60_000)
STACKED = "pack = [pack[place * 7 % 52] for place in range(52)]"
"""Instead of shuffling: the game has the same moves in every run."""
MOVES = 33


class Player:
    """A client that watches the table and plays. shown: every view and patch of hands that it received."""

    def __init__(self, live: LiveCluster, number: int) -> None:
        self._live = live
        self._number = number
        self.name = NAMES[number]
        self.shown: list[str] = []
        self._stack = contextlib.AsyncExitStack()
        self._client: Client
        self._watch: Watch
        self._position: Position | None = None

    @property
    def view(self) -> dict[str, Any]:
        view: dict[str, Any] = self._watch.view
        return view

    async def arrive(self) -> None:
        """Connect. Each player prefers another gateway."""
        nodes = self._live.running()
        first = self._number % len(nodes)
        opened = self._live.client(*nodes[first:], *nodes[:first], principal=self.name, settings=PATIENT)
        self._client = await self._stack.enter_async_context(opened)

    async def has_second_version(self) -> bool:
        """A document is upgraded when it is used, but only after a quorum has compiled the code."""
        return "drawn" in (await self._client.read(SPACE, KEY)).value

    async def sit(self) -> None:
        await self._client.send(SPACE, KEY, "sit")

    async def follow(self) -> None:
        """Watch the table, from the last seen position on if there is one."""
        view = self._watch.view if self._position is not None else None
        self._watch = await self._stack.enter_async_context(self._client.watch(SPACE, KEY, resume_after=self._position))
        self._watch.view = view
        if self._position is None:
            await self._see()

    async def leave(self) -> None:
        """Close the connection."""
        await self._stack.aclose()
        self._stack = contextlib.AsyncExitStack()

    async def _see(self) -> None:
        change = await asyncio.wait_for(anext(self._watch), WITHIN_S)
        self._position = change.position
        self.shown.append(json.dumps(change.view["hands"]))
        self.shown.append(json.dumps(change.patch))

    async def caught_up(self, position: Position) -> None:
        while self._position is None or self._position < position:
            await self._see()

    async def move(self) -> Position:
        """Play a card that fits, or draw one."""
        hand = sorted((held["card"] for held in self.view["hands"].values()), key=itemgetter("rank", "suit"))
        top, suit = self.view["top"], self.view["suit"]
        card = next((card for card in hand if card["rank"] in ("8", top["rank"]) or card["suit"] == suit), None)
        if card is None:
            return (await self._client.send(SPACE, KEY, "draw")).position
        call = {"call": card["suit"]} if card["rank"] == "8" else {}
        return (await self._client.send(SPACE, KEY, "play", card | call)).position


@contextlib.asynccontextmanager
async def table(live: LiveCluster) -> AsyncIterator[list[Player]]:
    players = [Player(live, number) for number in range(len(NAMES))]
    try:
        for player in players:
            await player.arrive()
        await players[0]._client.create(SPACE, KEY)
        for player in players[1:]:
            await player.sit()
        position = (await players[0]._client.send(SPACE, KEY, "deal")).position
        for player in players:
            await player.follow()
            await player.caught_up(position)
        yield players
    finally:
        for player in players:
            await player.leave()


def first_version(folder: Path) -> Path:
    """The example, with the same deal in every run."""
    path = folder / "cards.py"
    path.write_text(example("cards").read_text().replace("ctx.random.shuffle(pack)", STACKED))
    return path


def second_version(folder: Path) -> Path:
    """The same game with a new public field. This upgrade needs no hook."""
    source = first_version(folder).read_text()
    source = source.replace("class Cards(Document, version=1):", "class Cards(Document, version=2):")
    source = source.replace(
        "    turn: int = field.public(0)\n", "    turn: int = field.public(0)\n    drawn: int = field.public(0)\n"
    )
    source = source.replace("        if self.stock:\n", "        self.drawn += 1\n        if self.stock:\n")
    path = folder / "cards.py"
    path.write_text(source)
    return path


@pytest.mark.extended
async def test_four_players_finish_a_game_across_a_dead_leader_an_upgrade_and_lost_connections(
    live: LiveCluster, tmp_path: Path
) -> None:
    await live.deploy(SPACE, first_version(tmp_path))
    async with table(live) as players:
        for number in range(MOVES):
            if number == 5:
                leader = await live.leader_of(SPACE, KEY)
                await live.kill(leader)
            if number == 9:
                live.local.start(leader)
                await live.healthy()
                await live.deploy(SPACE, second_version(tmp_path))
                await until(players[0].has_second_version, "the game is upgraded")
            if 12 <= number < 16:
                await players[number - 12].leave()
                await players[number - 12].arrive()
                await players[number - 12].follow()
            position = await players[number % 4].move()
            for player in players:
                await player.caught_up(position)
        assert players[0].view["winner"] == NAMES[(MOVES - 1) % 4]
        assert all(player.view["drawn"] for player in players), "the game continues with the second version"
        for player in players:
            public = {name: value for name, value in player.view.items() if name != "hands"}
            assert public == {name: value for name, value in players[0].view.items() if name != "hands"}
            assert public["turn"] == MOVES, "every move was made once"
            assert public["counts"][player.name] == len(player.view["hands"])
            others = [name for name in NAMES if name != player.name]
            assert not any(f'"owner": "{name}"' in shown for name in others for shown in player.shown)
    inspected = await live.converged(SPACE, KEY, position.index)
    assert len({answer.record_hash for answer in inspected.values()}) == 1
