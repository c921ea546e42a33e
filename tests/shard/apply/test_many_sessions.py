"""Tests for how many sessions a document retains, which depends on the log's semantics version."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from hashlib import blake2b

import pytest

from cluster.foundation.session.operations import Reply
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import SEMANTICS, LogCommand
from tests.shard.parts import STREAM, Parts, with_tally

USERS, REMEMBERED_BEFORE = 4_000, 1_024
PER_ENTRY = 500
OF_0_2_0 = "2f183d4c3ee49eed"
"""A digest of what release 0.2.0 makes of the same entries: the record, and what is refused."""


def session(number: int) -> bytes:
    return (1_700_000_000_000 + number).to_bytes(6, "big") + number.to_bytes(10, "big")


def commit(parts: Parts, commands: list[LogCommand], semantics: int) -> list[Reply]:
    """Apply these commands in entries of these semantics."""
    turn = ReadyBuilder()
    for start in range(0, len(commands), PER_ENTRY):
        parts.commit(commands[start : start + PER_ENTRY], turn, semantics=semantics)
    return turn.replies[STREAM]


def sent(parts: Parts, numbers: Iterable[int], sequence: int) -> list[LogCommand]:
    return [parts.add("a", 1, session=session(number), sequence=sequence) for number in numbers]


def refused(replies: list[Reply]) -> Counter[str]:
    return Counter(reply.failure.reason for reply in replies if reply.failure is not None)


@pytest.mark.slow
def test_each_of_thousands_of_users_may_continue() -> None:
    parts = with_tally()
    for sequence in (1, 2):
        assert not refused(commit(parts, sent(parts, range(USERS), sequence), SEMANTICS))
    assert parts.live("a").index == 1 + 2 * USERS


@pytest.mark.slow
@pytest.mark.parametrize("semantics", [1, 2])
def test_entries_of_earlier_releases_keep_their_result(semantics: int) -> None:
    parts = with_tally()
    commit(parts, sent(parts, range(USERS), 1), semantics)
    again = refused(commit(parts, sent(parts, range(USERS), 2), semantics))
    assert again == {"OUTCOME_UNKNOWN": USERS - REMEMBERED_BEFORE}
    record = parts.live("a").record()
    assert blake2b(record + str(again).encode(), digest_size=8).hexdigest() == OF_0_2_0


def test_calls_with_distinct_keys_do_not_fill_the_checkpoint() -> None:
    """Otherwise every document that is used for long would have a large one."""
    parts = with_tally()
    commit(parts, sent(parts, range(100), 1), SEMANTICS)
    commit(parts, sent(parts, range(100, USERS), 0), SEMANTICS)
    assert len(parts.live("a").sessions) == 100 + REMEMBERED_BEFORE
    again = refused(commit(parts, [*sent(parts, range(100), 2), *sent(parts, range(100, USERS), 0)], SEMANTICS))
    assert again == {"OUTCOME_UNKNOWN": USERS - 100 - REMEMBERED_BEFORE}


@pytest.mark.slow
def test_a_leader_unaware_of_the_newest_log_version_does_not_shrink_the_session_table() -> None:
    """Its entries come after those of a leader that knows them."""
    parts = with_tally()
    commit(parts, sent(parts, range(USERS), 1), SEMANTICS)
    assert not refused(commit(parts, sent(parts, range(USERS), 2), 2))
    assert not refused(commit(parts, sent(parts, [USERS], 1), 2))
    assert len(parts.live("a").sessions) == USERS, "a new session takes the place of the oldest"
    assert refused(commit(parts, sent(parts, range(USERS), 3), SEMANTICS)) == {"OUTCOME_UNKNOWN": 1}
