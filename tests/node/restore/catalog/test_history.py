"""Tests for selecting the archive objects that extend a history backward, whichever node wrote them."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.ids import DocumentId, NodeId
from cluster.node.restore.catalog import history
from cluster.node.restore.catalog.history import build_chain
from cluster.shard.archive.history import HistoryName, encode_history, parse_history_name
from cluster.shard.storage.history import StoredCommands


def name(start: int, until: int, *, node: str = "n-1") -> HistoryName:
    return HistoryName(bytes(16), (1, start), (1, until), "2026-12-22", NodeId(node), 1, start)


FIRST, OTHER, THIRD = name(1, 50), name(1, 60, node="n2"), name(60, 120)


@pytest.mark.parametrize(
    ("names", "until", "expected"),
    [
        ([THIRD, FIRST, OTHER], 110, [OTHER, THIRD]),
        ([FIRST, name(40, 90), THIRD], 110, [FIRST, name(40, 90), THIRD]),
        ([FIRST, THIRD], 110, [THIRD]),
        ([FIRST, THIRD], 121, []),
        ([OTHER, THIRD], 60, [OTHER]),
        ([], 60, []),
    ],
    ids=["doubles", "overlaps", "a gap", "a gap at the end", "what the disk has", "nothing"],
)
def test_history_objects_chain_up_to_a_position(names: list[HistoryName], until: int, expected: list[HistoryName]) -> None:
    assert build_chain(names, (1, until)) == expected


def test_commands_of_an_abandoned_run_are_not_served(monkeypatch: pytest.MonkeyPatch) -> None:
    """n-1 ran commands 6 to 8 of epoch 1. On the others, command 6 was isolated and began epoch 10,002."""
    abandoned, kept = name(1, 9), name(4, 0, node="n2")._replace(until=(10_002, 6))
    rows = {str(abandoned): range(1, 9), str(kept): range(4, 6)}
    store = SimpleNamespace(
        names=lambda prefix: rows, read=lambda each: encode_history("", 4, each, [(index, 1, b"") for index in rows[each]])
    )
    monkeypatch.setattr(history, "is_cut", lambda body: True)
    own = StoredCommands(10_002, 6, 1, b"")
    page = history.read_older("", DocumentId("tally", "a"), own, 1, 2, 100, store)
    assert [index for index, _, _ in page.rows] == [2, 3, 4, 5]


def test_history_object_names_round_trip() -> None:
    for each in (FIRST, THIRD):
        assert parse_history_name(str(each)) == each
    assert parse_history_name(f"{FIRST}0x") is None
