"""Crazy Eights for two to six players. The table is public and hands are private. The first player with no cards wins."""

from typing import Literal

from moot import Aggregate, Command, Document, Principal, Record, Refused, Table, anyone, field, measure, on, read

Suit = Literal["clubs", "diamonds", "hearts", "spades"]
SUITS: tuple[Suit, ...] = ("clubs", "diamonds", "hearts", "spades")
RANKS = ("2", "3", "4", "5", "6", "7", "8", "9", "10", "jack", "queen", "king", "ace")
HAND = 5
SEATS = 6


class Card(Record):
    """A playing card."""

    rank: str
    suit: Suit


class Held(Record):
    """A card in a player's hand."""

    owner: Principal
    card: Card


class Won(Record):
    """The exported result of a finished game."""

    winner: Principal


class NotNow(Refused):
    """This action is not allowed at this stage of the game."""


class NotYourTurn(Refused):
    """Wait until it is your turn."""


class NoSuchCard(Refused):
    """That card is not in your hand."""


class DoesNotFit(Refused):
    """The card must match the rank or the suit, or be an eight."""


class Cards(Document, version=1):
    """One game of Crazy Eights. Its creator takes the first seat."""

    gate = anyone

    @read.policy
    def holds(self, held: Held, who: Principal) -> bool:
        return held.owner == who

    players: list[Principal] = field.public()
    turn: int = field.public(0)
    top: Card | None = field.public(None)
    suit: Suit | None = field.public(None)
    winner: Principal | None = field.public(None)
    hands: Table[Held] = field.visible(holds)
    stock: list[Card] = field.private()

    @on.construct
    def open(self, ctx: Command) -> None:
        self.players.append(ctx.sender)

    @on.message
    def sit(self, ctx: Command) -> None:
        if self.top is not None or ctx.sender in self.players or len(self.players) == SEATS:
            raise NotNow()
        self.players.append(ctx.sender)

    @on.message
    def deal(self, ctx: Command) -> None:
        if self.top is not None or len(self.players) < 2 or ctx.sender not in self.players:
            raise NotNow()
        pack = [Card(rank, suit) for suit in SUITS for rank in RANKS]
        ctx.random.shuffle(pack)
        for player in self.players:
            for _ in range(HAND):
                self.hands.put(Held(player, pack.pop()))
        self.top = pack.pop()
        self.suit = self.top.suit
        self.stock = pack

    @on.message
    def play(self, ctx: Command, rank: str, suit: Suit, call: Suit | None = None) -> None:
        """Play a card. With an eight, `call` names the suit that the next player must follow."""
        self.must_have_the_turn(ctx)
        held = next((held for held in self.hands if held.owner == ctx.sender and held.card == Card(rank, suit)), None)
        if held is None:
            raise NoSuchCard()
        if self.top is not None and rank != "8" and rank != self.top.rank and suit != self.suit:
            raise DoesNotFit()
        self.top = held.card
        self.suit = call or suit if rank == "8" else suit
        self.hands.remove(held)
        if not any(other.owner == ctx.sender for other in self.hands):
            self.winner = ctx.sender
        self.turn += 1

    @on.message
    def draw(self, ctx: Command) -> None:
        """Draw a card instead of playing.

        An empty stock is refilled from the played cards; if there are none, this is a pass.
        """
        self.must_have_the_turn(ctx)
        if not self.stock:
            out = [self.top, *(held.card for held in self.hands)]
            self.stock = [Card(rank, suit) for suit in SUITS for rank in RANKS if Card(rank, suit) not in out]
            ctx.random.shuffle(self.stock)
        if self.stock:
            self.hands.put(Held(ctx.sender, self.stock.pop()))
        self.turn += 1

    def must_have_the_turn(self, ctx: Command) -> None:
        if self.top is None or self.winner is not None:
            raise NotNow()
        if ctx.sender != self.players[self.turn % len(self.players)]:
            raise NotYourTurn()

    @read.view
    def counts(self) -> dict[Principal, int]:
        """The number of cards that each player holds."""
        counts = dict.fromkeys(self.players, 0)
        for held in self.hands:
            counts[held.owner] += 1
        return counts

    @read.export
    def won(self) -> Won | None:
        return Won(self.winner) if self.winner is not None else None


class Winners(Aggregate, source=Cards.won):
    """An aggregate that counts the games that each player has won."""

    gate = anyone

    games = measure.group("winner")
