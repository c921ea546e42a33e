"""Tests that the index of open asks stays correct while it discards the entries of closed ones."""

from cluster.documents.handlers.alarms import Ask
from cluster.documents.handlers.open_asks import OpenAsks
from cluster.documents.state import Journal
from cluster.ids import Principal

COUNT = 200


def only_the_last_is_open():
    asks = {str(number): Ask(Principal("ann", "acme"), "got", b"1", 0) for number in range(1, COUNT + 1)}
    return OpenAsks(Journal(), asks.items()), {str(COUNT): asks[str(COUNT)]}


def test_a_principal_with_one_open_ask_among_many_closed_ones_is_listed():
    index, asks = only_the_last_is_open()
    assert index.principals(asks) == ("ann@acme",)
    assert index.next_to("ann@acme", 0, asks) == (COUNT, str(COUNT))


def test_closed_asks_are_skipped_only_once(lines_run):
    index, asks = only_the_last_is_open()
    first, second = (lines_run(lambda: index.next_to("ann@acme", 0, asks)) for _ in range(2))
    assert first > COUNT > 10 * second
