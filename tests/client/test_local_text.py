"""Tests that concurrent editors of one text converge on the document's text, in whichever order messages arrive."""

from __future__ import annotations

import random
from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.client.local_text import LocalText, Splice, apply_splices, carry, difference
from tests.client.text_editors import Author, Server, play


@pytest.mark.slow
@settings(deadline=None, max_examples=60)
@given(
    seed=st.integers(0, 2**32),
    authors=st.integers(1, 3),
    steps=st.integers(1, 150),
    retained=st.sampled_from([4, 1000]),
    resets=st.booleans(),
)
def test_all_authors_and_the_document_end_with_the_same_text(
    seed: int, authors: int, steps: int, retained: int, resets: bool
) -> None:
    server, players = play(seed, authors, steps, retained, resets)
    assert [player.editing.text for player in players] == [server.text] * authors
    assert all(player.editing.base == server.index for player in players)


@pytest.mark.slow
@settings(deadline=None, max_examples=60)
@given(seed=st.integers(0, 2**32))
def test_no_character_is_lost_or_duplicated(seed: int) -> None:
    choose = random.Random(seed)
    server = Server(1000)
    authors = [Author(server), Author(server)]
    typed: Counter[str] = Counter(server.text)
    for number in range(40):
        author = authors[number % 2]
        at = choose.randint(0, len(author.editing.text))
        author.editing.splice(at, 0, "xy"[number % 2])
        typed["xy"[number % 2]] += 1
        for one in authors:
            if choose.random() < 0.5:
                one.sends()
                one.reaches_the_server()
                one.is_answered()
            if choose.random() < 0.5:
                one.catch_up(reset=False)
    for _ in range(100):
        for one in authors:
            one.sends()
            one.reaches_the_server()
            one.is_answered()
            one.catch_up(reset=False)
    assert Counter(server.text) == typed


def test_input_during_an_edit_in_flight_is_sent_with_the_next_edit() -> None:
    editing = LocalText("", 1)
    editing.splice(0, 0, "a")
    assert editing.take() == [(0, 0, "a")]
    editing.splice(1, 0, "b")
    editing.splice(2, 0, "c")
    assert editing.take() == []
    editing.answered(2)
    editing.changed(2, "a", [(0, 0, "a")])
    assert editing.take() == [(1, 0, "bc")]
    assert not editing.settled


def test_remote_edits_wait_until_the_local_edit_is_acknowledged() -> None:
    editing = LocalText("ab", 1)
    editing.splice(2, 0, "!")
    editing.take()
    assert editing.changed(2, "xab", [(0, 0, "x")]) == []
    assert editing.text == "ab!"
    assert editing.answered(3) == [(0, 0, "x")]
    assert (editing.text, editing.base, editing.settled) == ("xab!", 2, False)
    assert editing.changed(3, "xab!", [(3, 0, "!")]) == []
    assert (editing.text, editing.base, editing.settled) == ("xab!", 3, True)


def test_a_refused_edit_waits_for_a_newer_base() -> None:
    editing = LocalText("ab", 1)
    editing.splice(2, 0, "!")
    editing.take()
    editing.refused(5)
    assert editing.take() == []
    editing.changed(5, "zzab", None)
    assert editing.text == "zzab!"
    assert editing.take() == [(4, 0, "!")]


@pytest.mark.parametrize(("at", "delete"), [(-1, 0), (3, 0), (0, 3), (2, 1), (0, -1)])
def test_a_splice_outside_the_text_is_an_error_and_changes_nothing(at: int, delete: int) -> None:
    editing = LocalText("ab", 1)
    with pytest.raises(IndexError):
        editing.splice(at, delete, "x")
    assert (editing.text, editing.take()) == ("ab", [])


@given(old=st.text(alphabet="ab", max_size=12), new=st.text(alphabet="ab", max_size=12))
def test_the_diff_transforms_the_old_text_into_the_new(old: str, new: str) -> None:
    assert apply_splices(old, difference(old, new)) == new


@pytest.mark.slow
@given(data=st.data())
def test_transforming_two_authors_edits_converges(data: st.DataObject) -> None:
    text = "once upon a time"

    def typed(letters: str) -> list[Splice]:
        splices, length = [], len(text)
        for _ in range(data.draw(st.integers(0, 5))):
            at = data.draw(st.integers(0, length))
            delete = data.draw(st.integers(0, min(4, length - at)))
            insert = data.draw(st.text(alphabet=letters, max_size=3))
            splices.append((at, delete, insert))
            length += len(insert) - delete
        return splices

    own, others = typed("xy"), typed("uv")
    carried, moved = carry(own, others)
    assert apply_splices(apply_splices(text, others), carried) == apply_splices(apply_splices(text, own), moved)


def test_a_change_that_includes_the_own_edit_also_brings_the_edits_of_others() -> None:
    local = LocalText("b", 1)
    local.splice(1, 0, "c")
    local.take()
    local.answered(3)
    assert local.changed(3, "abc", None) == [(0, 0, "a")]
    assert (local.text, local.settled) == ("abc", True)
