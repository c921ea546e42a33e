"""Tests that `assert_hidden` reports what searches reveal, and nothing else about the searched text."""

import pytest

from cluster.simulate import Leak, assert_hidden, load
from tests.simulate.tickets import TICKETS

ANN, BOB = "ann@acme", "bob@acme"


@pytest.fixture(scope="module")
def check(tmp_path_factory):
    return checker(tmp_path_factory.mktemp("tickets"), TICKETS)


@pytest.fixture(scope="module")
def check_ranked(tmp_path_factory):
    return checker(tmp_path_factory.mktemp("ranked"), TICKETS.replace('"0.6"', '"0.8"').replace("tags=", "ranked=True, tags="))


@pytest.fixture(scope="module")
def check_several(tmp_path_factory):
    source = TICKETS.replace('words="text", tags="tag"', 'words={"text": 5, "tag": 1}, ranked=True')
    return checker(tmp_path_factory.mktemp("several"), source)


def checker(folder, source):
    (file := folder / "tickets.py").write_text(source)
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


def test_a_ranked_index_reveals_the_frequency_of_words(check_ranked):
    with pytest.raises(Leak, match=r"(?s)searchable words and tags of Tickets\.mine.*dog \(weight"):
        check_ranked(BOB, "text", ["dog bites man, man", "dog bites man, dog"])


def test_a_secret_in_any_searched_field_is_reported_only_to_who_finds_it(check_several):
    with pytest.raises(Leak, match=r"(?s)searchable words and tags of Tickets\.mine.*fraud"):
        check_several(BOB, "tag", ["fraud", "loyal"])
    check_several(ANN, "tag", ["fraud", "loyal"])


def test_a_ranked_index_hides_the_order_of_words_and_the_rows_of_others(check_ranked):
    check_ranked(BOB, "text", ["dog bites man", "Man bites dog"])
    check_ranked(ANN, "text", ["", "dog dog"])
