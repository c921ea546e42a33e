"""Tests for the cursors example: presence values of viewers."""

from __future__ import annotations

from datetime import timedelta

import pytest

from cluster.chaos import Actor, Chaos, shown
from cluster.errors import InvalidPayload, InvalidRequest
from cluster.examples.cursors import Page
from cluster.examples.dice import Dice
from cluster.pytest_plugin import RunChaos
from tests.examples.players import Writers

TICK = timedelta(milliseconds=40)


class PageWriters(Writers, Chaos[Page]):
    @shown
    def who_has_no_cursor_shows_none(self, me: Actor, view) -> None:
        assert view["cursors"] == {}


@pytest.mark.extended
def test_no_letter_of_a_page_is_lost_or_doubled(chaos: RunChaos) -> None:
    chaos(PageWriters)


def test_every_viewer_sees_all_cursors_and_their_owners() -> None:
    page = Page.simulate(by=None)
    alice, bob = page.visitor("alice@acme"), page.visitor("bob@acme")
    hers, his = alice.watch(), bob.watch()
    assert his.view == {"body": "", "cursors": {}}
    hers.present({"at": 3})
    his.present({"at": 0, "selected": 2})
    assert hers.view == his.view
    shown = {connection.partition("#")[0]: cursor for connection, cursor in his.view["cursors"].items()}
    assert shown == {"alice@acme": {"at": 3, "selected": 0}, "bob@acme": {"at": 0, "selected": 2}}


def test_a_cursor_disappears_with_its_connection_and_returns_with_it() -> None:
    page = Page.simulate(by=None)
    alice, bob = page.visitor("alice@acme"), page.visitor("bob@acme")
    hers, his = alice.watch(), bob.watch()
    hers.present({"at": 3})
    assert len(his.view["cursors"]) == 1
    alice.drop()
    assert his.view["cursors"] == {}
    alice.connect()
    assert list(his.view["cursors"].values()) == [{"at": 3, "selected": 0}]
    assert hers.view == his.view
    hers.close()
    assert his.view["cursors"] == {}


def test_cursors_change_neither_history_nor_position() -> None:
    page = Page.simulate(by=None)
    alice = page.visitor("alice@acme")
    screen = alice.watch()
    before = screen.position
    screen.present({"at": 1})
    assert screen.position == before
    assert len(screen.view["cursors"]) == 1
    alice.edit(patches=[{"at": 0, "insert": "hello"}])
    assert screen.view["body"] == "hello"
    assert len(screen.view["cursors"]) == 1
    assert "cursors" not in alice.view(), "a read is of the state"
    assert [row["kind"] for row in page.history()["commands"]] == ["create", "send"]
    assert page.replay().equal


def test_fast_changes_of_a_cursor_are_combined() -> None:
    page = Page.simulate(by=None)
    alice, bob = page.visitor("alice@acme"), page.visitor("bob@acme")
    hers, his = alice.watch(), bob.watch()
    received = len(his.patches)
    for at in range(100):
        hers.present({"at": at})
    page.advance(TICK)
    assert [cursor["at"] for cursor in his.view["cursors"].values()] == [99]
    assert len(his.patches) - received <= 2
    hers.present({"at": 7})
    page.advance(TICK)
    hers.present(None)
    page.advance(TICK)
    assert his.view["cursors"] == {}


def test_an_invalid_cursor_is_refused_and_removes_the_old_one() -> None:
    page = Page.simulate(by=None)
    alice, bob = page.visitor("alice@acme"), page.visitor("bob@acme")
    hers, his = alice.watch(), bob.watch()
    for wrong in ({"at": "here"}, {"at": 1, "color": "red"}, {}):
        page.advance(TICK)
        hers.present({"at": 1})
        page.advance(TICK)
        assert len(his.view["cursors"]) == 1
        with pytest.raises(InvalidPayload):
            hers.present(wrong)
        assert his.view["cursors"] == {}


def test_a_document_without_a_presence_field_refuses_presence_values() -> None:
    table = Dice.simulate(by="alice@acme")
    screen = table.visitor("alice@acme").watch()
    with pytest.raises(InvalidRequest):
        screen.present({"at": 1})
    assert screen.view == {"sixes": {}}


def test_cursors_return_after_a_restart_of_the_node() -> None:
    page = Page.simulate(by=None)
    alice, bob = page.visitor("alice@acme"), page.visitor("bob@acme")
    hers, his = alice.watch(), bob.watch()
    hers.present({"at": 3})
    page.restart()
    page.advance(TICK)
    assert hers.view == his.view
    assert list(his.view["cursors"].values()) == [{"at": 3, "selected": 0}]
