"""Tests that `assert_hidden` reports what searches reveal, and nothing else about the searched text."""

import pytest

from cluster.simulate import Leak, assert_hidden, load

ANN, BOB = "ann@acme", "bob@acme"
SOURCE = """# moot: edition = "0.6"
from moot import Aggregate, Command, Document, Principal, Record, anyone, field, measure, on, read

class Entry(Record):
    owner: Principal
    text: str
    tag: str = field.private()

class Ticket(Document):
    gate = anyone
    stored: Entry | None = field.private(None)

    @on.message
    def write(self, ctx: Command, owner: Principal, text: str = "", tag: str = "") -> None:
        self.stored = Entry(owner, text, tag)

    @read.export
    def entry(self) -> Entry | None:
        return self.stored

class Tickets(Aggregate, source=Ticket.entry):
    gate = anyone
    mine = measure.index(of="owner", words="text", tags="tag", disclose=True)
"""


@pytest.fixture(scope="module")
def check(tmp_path_factory):
    (file := tmp_path_factory.mktemp("tickets") / "tickets.py").write_text(SOURCE)
    cls = load(file)

    def check(owner, field, secrets):
        def scenario(secret):
            ticket = cls.simulate()
            ticket.visitor(BOB).view()
            ticket.visitor(ANN).write(owner=owner, **{field: secret})
            ticket.restart()

        assert_hidden(scenario, secrets=secrets, viewer=BOB)

    return check


@pytest.mark.parametrize(("field", "other"), [("text", "loyal"), ("text", ""), ("tag", "Fraud")])
def test_a_secret_that_a_search_finds_is_reported(check, field, other):
    with pytest.raises(Leak, match=r"(?s)searchable words and tags of Tickets\.mine.*fraud"):
        check(BOB, field, ["fraud", other])


def test_the_words_of_a_row_that_the_viewer_cannot_find_are_hidden(check):
    check(ANN, "text", ["fraud", "loyal"])


def test_the_order_case_and_frequency_of_words_are_hidden(check):
    check(BOB, "text", ["dog bites man", "Man bites dog, dog"])
