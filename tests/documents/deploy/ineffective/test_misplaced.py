"""Tests that a decorator or policy cannot be deployed where nothing applies it."""

import pytest

from cluster.errors import InvalidBundle
from tests.documents.conftest import deployed

SOURCE = """from moot import Aggregate, Command, Document, Principal, Record, anyone, measure, on, read

class Row(Record):
    points: int = 0
{Row}
class Game(Document):
    gate = anyone

    @read.export
    def row(self) -> Row:
        return Row()
{Game}
class Scores(Aggregate, source=Game.row):
    gate = anyone
    total = measure.sum("points")
{Scores}"""


def with_member(owner, decorator):
    member = f"    @{decorator}\n    def listing(self, who: Principal) -> bool:\n        return False\n"
    return SOURCE.format(**{"Row": "", "Game": "", "Scores": "", owner: member})


@pytest.mark.parametrize(
    ("owner", "decorator"), [("Row", "read.gate"), ("Row", "on.delete"), ("Scores", "read.listing"), ("Game", "read.policy")]
)
def test_a_member_that_never_applies_is_rejected(owner, decorator):
    with pytest.raises(InvalidBundle, match=r"document.py:\d+: misplaced: .*listing"):
        deployed(with_member(owner, decorator))


@pytest.mark.parametrize(("owner", "decorator"), [("Row", "read.policy"), ("Game", "read.listing"), ("Scores", "read.feed")])
def test_it_is_accepted_in_its_place(owner, decorator):
    assert deployed(with_member(owner, decorator))
