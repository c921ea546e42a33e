"""Tests that deployment rejects invalid aggregates with their line and a suggested fix."""

from __future__ import annotations

import pytest

from cluster.errors import InvalidBundle
from tests.documents.conftest import loaded

GAME = """
from cluster import Aggregate, Command, Document, Record, anyone, field, measure, on, read


class Result(Record):
    player: str
    points: int
    ratio: float
    tags: list[str]
    reserve: int = field.private(0)


class Game(Document):
    gate = anyone
    player: str = field.public("")

    @on.message
    def score(self, ctx: Command, points: int) -> None: ...

    @read.export
    def result(self) -> Result:
        return Result(self.player, 0, 0.5, [])


"""
COUNTED = "class Board(Aggregate, source={}.result):\n    gate = anyone\n    games = measure.count()\n"


def test_an_aggregate_may_sum_inherited_fields() -> None:
    source = GAME + "class Chess(Game):\n    pass\n\n\n" + COUNTED.format("Chess")
    assert list(loaded(source, entry="document:Chess").aggregates) == ["Board"]


def test_a_feed_omits_documents_with_fields_that_only_older_code_knows() -> None:
    source = GAME + COUNTED.format("Game")
    board = loaded(source).aggregates["Board"]
    assert board.includes(board.outline, feed=True)
    for fields in ("player: str\n    email: str\n", "player: dict[str, str]\n"):
        older = loaded(source.replace("player: str\n", fields)).aggregates["Board"]
        assert not board.includes(older.outline, feed=True)


@pytest.mark.parametrize(
    ("head", "body", "reason"),
    [
        ("source=Game.result", "games = measure.count()", "has no gate"),
        ("source=Game.result", "gate = anyone", "has 0 measures"),
        ("source=Game.score", "gate = anyone", "not an export"),
        ("", "gate = anyone", "source="),
        ("source=Game.result", "gate = anyone; one = measure.sum('ratio')", "use Decimal"),
        ("source=Game.result", "gate = anyone; one = measure.sum('player')", "sum cannot use str"),
        ("source=Game.result", "gate = anyone; one = measure.group('tags')", "group cannot use"),
        ("source=Game.result", "gate = anyone; one = measure.max('speed')", "has no field speed"),
        ("source=Game.result", "gate = anyone; one = measure.max()", "max cannot use Result"),
        ("source=Game.result", "gate = anyone; one = measure.top(0, by='points')", "from 1 to 1000"),
        ("source=Game.result", "gate = anyone; one = measure.group('player', measure.max('points'))", "measure.count"),
        ("source=Game.result", "gate = anyone; one = measure.index('speed')", "has no field speed"),
        ("source=Game.result", "gate = anyone; one = measure.index('tags')", "index cannot use list"),
        ("source=Game.result", "gate = anyone; one = measure.index('points', 'points')", "same field twice"),
        ("source=Game.result", "gate = anyone; one = measure.index('points', 'reserve')", "reserve: it is not public"),
        ("source=Game.result", "gate = anyone; one = measure.top(3, by='reserve')", "top cannot use reserve: it is not public"),
        ("source=Game.result", "gate = anyone; one = measure.min('reserve')", "min cannot use reserve: .* disclose=True"),
        ("source=Game.result", "gate = anyone; one = measure.max('reserve')", "max cannot use reserve"),
        ("source=Game.result", "gate = anyone; one = measure.sum('reserve')", "sum cannot use reserve"),
        ("source=Game.result", "gate = anyone; one = measure.group('reserve')", "group cannot use reserve"),
        (
            "source=Game.result",
            "gate = anyone; one = measure.group('player', measure.sum('reserve'))",
            "sum cannot use reserve",
        ),
        ("source=Game.result", "gate = anyone; one = measure.max('reserve', disclose=1)", "True or False"),
        ("source=Game.result", "gate = anyone; one = measure.index(3)", "names of fields"),
        ("source=Game.result", "gate = anyone; one = measure.index(of='tags')", "holds a Principal, or a list or set of them"),
    ],
)
def test_an_aggregate_that_cannot_work_is_refused(head: str, body: str, reason: str) -> None:
    lines = [f"class Board(Aggregate{', ' if head else ''}{head}):", *(f"    {part.strip()}" for part in body.split(";"))]
    with pytest.raises(InvalidBundle, match=reason) as refused:
        loaded(GAME + "\n".join(lines) + "\n")
    line = int(refused.value.message.split(":")[1])
    assert line > GAME.count("\n"), refused.value.message


MEASURES = """class Board(Aggregate, source=Game.result):
    gate = anyone
    best = measure.top(3, by="reserve"{0})
    least = measure.min("reserve"{0})
    by_player = measure.group("player", measure.sum("reserve"{0}))
"""


def test_an_author_may_explicitly_disclose_a_private_field() -> None:
    assert list(loaded(GAME + MEASURES.format(", disclose=True")).aggregates) == ["Board"]


def test_deployed_code_with_a_disclosing_measure_keeps_working() -> None:
    assert list(loaded(GAME + MEASURES.format(""), format=2).aggregates) == ["Board"]
