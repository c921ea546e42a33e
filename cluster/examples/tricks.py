"""A card game written as one flow. In each round, a player chooses whether high or low wins, and all play simultaneously."""

import enum
from datetime import timedelta

from moot import Command, Document, Principal, Record, Refused, Table, anyone, field, on, read

PACK = range(1, 13)
SEATS = 3


class Goal(enum.Enum):
    """Whether the highest or the lowest card wins a round."""

    HIGHEST = "highest"
    LOWEST = "lowest"


class Name(Record):
    """The request that asks a player to choose the goal of a round."""

    round: int


class Play(Record):
    """The request that asks a player to play a card."""

    goal: Goal


class NotYours(Refused):
    """This card is not in your hand."""


class Full(Refused):
    """The game is full, or you already have a seat."""


class Hand(Record):
    """The cards that one player holds."""

    owner: Principal
    cards: list[int]


class Tricks(Document, version=1):
    """One trick-taking card game. It starts when the last seat is taken."""

    gate = anyone

    @read.policy
    def holds(self, hand: Hand, who: Principal) -> bool:
        return hand.owner == who

    tricks: dict[Principal, int] = field.public()
    goal: Goal = field.public(Goal.HIGHEST)
    played: dict[Principal, int] = field.public()
    winner: Principal | None = field.public(None)
    hands: Table[Hand] = field.visible(holds, key="owner")

    @on.message
    def sit(self, ctx: Command) -> None:
        if len(self.tricks) == SEATS or ctx.sender in self.tricks:
            raise Full()
        self.tricks[ctx.sender] = 0
        if len(self.tricks) == SEATS:
            ctx.start(self.play)

    async def play(self, ctx: Command) -> None:
        pack, players = list(PACK), list(self.tricks)
        ctx.random.shuffle(pack)
        for place, player in enumerate(players):
            self.hands.put(Hand(player, sorted(pack[place::SEATS])))
        for number, player in enumerate(players, 1):
            goal = await ctx.ask(player, Name(number), Goal, within=timedelta(minutes=1))
            self.goal = goal.get(Goal.HIGHEST)
            cards = await ctx.all([self.choose(ctx, each) for each in players])
            self.played = dict(zip(players, cards, strict=True))
            best = max(cards) if self.goal is Goal.HIGHEST else min(cards)
            self.tricks[players[cards.index(best)]] += 1
        self.winner = max(players, key=lambda each: self.tricks[each])

    async def choose(self, ctx: Command, player: Principal) -> int:
        """Ask a player for a card. Their lowest card is played if they do not answer in time."""
        hand = self.hands[player]
        answer = await ctx.ask(player, Play(self.goal), int, within=timedelta(minutes=2))
        card = answer.get(hand.cards[0])
        if card not in hand.cards:
            raise NotYours()  # the player receives the refusal, and the ask stays open
        hand.cards.remove(card)
        return card
