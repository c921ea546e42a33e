"""Tests which changes of Python code make a document that keeps the old code unfit to serve."""

import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import EVERYTHING

SOURCE = '''
from moot import Aggregate, Command, Document, Principal, Record, anyone, field, measure, on, read

STAFF = "acme"

def shorten(text: str) -> str:
    return text[:10]

class Card(Record):
    name: str = ""

class Base(Document):
    @read.policy
    def is_staff(self, who: Principal) -> bool:
        """Whether they work here."""
        return who.authority == STAFF

    def hint(self) -> int:
        return 1

class Desk(Base, version=1):
    stars: int = field.public(0)
    seed: int = field.private(0)
    note: str = ""
    cards: list[Card] = field.visible(Base.is_staff)

    @read.gate
    def enter(self, who: Principal) -> bool:
        return True

    @on.construct
    def open(self, ctx: Command) -> None:
        self.seed = 1

    @on.message(allow=Base.is_staff)
    def add(self, ctx: Command, text: str) -> None:
        self.cards.append(Card(shorten(text)))

    @read.view
    def size(self) -> int:
        return len(self.cards) + self.hint()

    @read.export
    def rating(self) -> int:
        return self.seed
    # members

class Desks(Aggregate, source=Desk.rating):
    gate = anyone
    total = measure.sum()
'''
ALL = {EVERYTHING}
CHANGES = {
    "version": ("version=1", "version=2", set()),
    "docstring": ("work here", "are staff", set()),
    "constructor": ("self.seed = 1", "self.seed = 2", set()),
    "private field": ("seed: int", "seed: float", set()),
    "unmarked field": ('    note: str = ""\n', "", set()),
    "plain type": ("stars: int = field.public(0)", "stars: float = field.public(1.0)", set()),
    "renamed field": ("stars: int = field.public(0)", 'marks: int = field.public(0, was="stars")', set()),
    "new field": ("# members", "more: int = field.public(0)", set()),
    "new record": ("class Base", "class Tag(Record):\n    name: str\n\nclass Base", set()),
    "new import": ("Aggregate, Command", "Aggregate, Before, Command", set()),
    "new handler": ("# members", "@on.message\n    def more(self, ctx: Command) -> None: ...", set()),
    "measure": ("measure.sum()", "measure.count()", set()),
    "allow": ("(allow=Base.is_staff)", "(allow=anyone)", {"add"}),
    "handler's helper": ("[:10]", "[:5]", {"add"}),
    "gate": ("return True", "return False", ALL),
    "marker": ("field.public(0)", "field.private(0)", ALL),
    "value moved to a private field": ("seed: int = field.private(0)", 'seed: int = field.private(0, was="stars")', ALL),
    "record's marker": ('name: str = ""', 'name: str = field.private("")', ALL),
    "policy's constant": ('"acme"', '"other"', ALL),
    "override": ("# members", "def hint(self) -> int: return 0", ALL),
    "view": ("len(self.cards)", "0", ALL),
    "export's policy": ("@read.export", "@read.export(to=Base.is_staff)", ALL),
    "class option": ("version=1", "version=1, guests=True", ALL),
    "connect handler": ("# members", "@on.connect\n    def hello(self, ctx: Command) -> None: ...", ALL),
}


@pytest.mark.slow
@pytest.mark.parametrize("change", CHANGES)
def test_only_changes_to_what_old_code_still_runs_or_shows_count(change):
    old, new, expected = CHANGES[change]
    assert old in SOURCE
    own, deployed = [BundleLoader().load(from_source(each).encode()) for each in (SOURCE, SOURCE.replace(old, new))]
    changed = own.changed_by(deployed)
    assert (changed & ALL or changed) == expected
