"""The house: a bot that plays cards, invites guests to the chat and posts events there.

It gives a lone visitor an opponent. As an ordinary client, it also serves as an example of how to write a bot.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Mapping
from typing import Any, Final

from chaos.play.guests import AUTHORITY, name_of
from cluster.client import Client
from cluster.errors import HandlerRefused

HOUSE: Final = f"Moot@{AUTHORITY}"
LOBBY: Final = "lobby", "play"
CHAT: Final = "chat", "play"
TEXT: Final = "cursors", "play"
CARDS: Final = "cards"
SEATS: Final = 32
THINKING_S: Final = 1.0


class HouseBot:
    """The bot of `moot play`, which creates the documents, manages the chat and plays cards.

    client: a client with the principal HOUSE.
    game: the key of the current game in the space `cards`.
    """

    def __init__(self, client: Client) -> None:
        self._client = client
        self.game = 0
        self._starting = asyncio.Lock()
        self._playing: asyncio.Task[None] | None = None

    async def open(self) -> None:
        """Create the documents, except for the shared text, which its first viewer creates."""
        await self._client.create(*LOBBY, {"size": SEATS})
        await self._client.create(*CHAT, {"title": "play"})
        await self.say("Kill the leader whenever you like. Everything keeps working.")
        await self.next_game(self.game)

    async def say(self, text: str) -> None:
        """Post a message to the chat."""
        await self._client.send(*CHAT, "say", {"text": text})

    async def welcome(self) -> None:
        """Invite every guest who has a seat in the lobby to the chat."""
        known = {HOUSE}
        async with self._client.watch(*LOBBY) as watch:
            async for change in watch:
                for who in {seat["who"] for seat in change.view["seats"].values()} - known:
                    known.add(who)
                    await self._client.send(*CHAT, "invite", {"who": who})

    async def next_game(self, over: int) -> None:
        """Start the game that follows game number `over`, unless it has already been started."""
        async with self._starting:
            if over != self.game:
                return
            await self._client.create(CARDS, str(over + 1))
            self.game = over + 1  # only now, because pages watch the game as soon as they learn its number
        if self._playing is not None:
            self._playing.cancel()
        self._playing = asyncio.create_task(self._play(str(self.game)))

    async def _play(self, game: str) -> None:
        async with self._client.watch(CARDS, game) as watch:
            async for change in watch:
                view = change.view
                if view["winner"] is not None:
                    await self.say(f"{name_of(view['winner'])} won the game.")
                    return
                if view["top"] is None or view["players"][view["turn"] % len(view["players"])] != HOUSE:
                    continue
                await asyncio.sleep(THINKING_S)
                channel, parameters = move(view)
                with contextlib.suppress(HandlerRefused):  # the turn has passed in the meantime
                    await self._client.send(CARDS, game, channel, parameters)


def move(view: Mapping[str, Any]) -> tuple[str, dict[str, str]]:
    """Choose the bot's move, as a channel and its parameters. It plays an eight only if no other card fits."""
    cards = [held["card"] for held in view["hands"].values()]
    fitting = [card for card in cards if card["rank"] == view["top"]["rank"] or card["suit"] == view["suit"]]
    eights = [card for card in cards if card["rank"] == "8"]
    chosen = next((card for card in fitting if card["rank"] != "8"), next(iter(eights), None))
    if chosen is None:
        return "draw", {}
    if chosen["rank"] != "8":
        return "play", chosen
    suits = Counter(card["suit"] for card in cards if card is not chosen)
    return "play", {**chosen, "call": suits.most_common(1)[0][0] if suits else chosen["suit"]}
