"""Tests that `assert_hidden` reports what searches reveal, and nothing else about the searched text."""

import pytest

from cluster.simulate import Leak, assert_hidden, load
from tests.simulate.tickets import TICKETS

ANN, BOB = "ann@acme", "bob@acme"


@pytest.fixture(scope="module")
def check(tmp_path_factory):
    (file := tmp_path_factory.mktemp("tickets") / "tickets.py").write_text(TICKETS)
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
