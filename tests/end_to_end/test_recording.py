"""Tests for the demo's recordings and its schedule of node kills."""

from __future__ import annotations

import gzip
import json
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from chaos.demo import recording
from chaos.demo.make_recording import TEXT, make_recording
from chaos.demo.recording import NotARecording, Recording, apply_all
from chaos.demo.run import plan_kills


def test_make_recording_makes_the_shipped_recording(tmp_path: Path) -> None:
    made = make_recording(seed=7, transactions=3000)
    assert recording.load() == made
    recording.save(made, tmp_path / "again")
    assert recording.load(tmp_path / "again").transactions == made.transactions


def test_shipped_recording_ends_with_the_whole_text_and_has_every_kind_of_edit() -> None:
    shipped = recording.load()
    assert shipped.end == TEXT
    assert len(shipped.transactions) > 2500
    patches = [patch for transaction in shipped.transactions for patch in transaction]
    assert any(deleted and inserted for _, deleted, inserted in patches), "replacements"
    assert any(len(inserted) > 10 for _, _, inserted in patches), "pastes"
    assert any(len(transaction) > 1 for transaction in shipped.transactions), "several patches in one transaction"
    assert not TEXT.isascii(), "positions in code points differ from positions in bytes"


def test_first_transactions_of_a_recording_are_a_recording() -> None:
    part = recording.load().first(500)
    assert len(part.transactions) == 500
    assert apply_all(part.start, part.transactions) == part.end != ""


@pytest.mark.parametrize(
    "content",
    [
        b"not json",
        b"[]",
        b'{"startContent":"","endContent":"x"}',
        b'{"startContent":"","endContent":"x","txns":[]}',
        b'{"startContent":"","endContent":"x","txns":[{"patches":[[0,0,"y"]]}]}',
        b'{"startContent":"","endContent":"x","txns":[{"patches":[[5,0,"x"]]}]}',
        b'{"startContent":"","endContent":"x","txns":[{"patches":[["0",0,"x"]]}]}',
        b'{"startContent":"","endContent":"x","txns":[{"patches":[[-1,0,"x"]]}]}',
        b"\x1f\x8bbroken",
    ],
)
def test_invalid_recording_is_refused(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "trace.json"
    path.write_bytes(content)
    with pytest.raises(NotARecording):
        recording.load(path)


def test_positions_count_code_points(tmp_path: Path) -> None:
    content = {"startContent": "⚓é", "endContent": "⚓xé", "txns": [{"patches": [[1, 0, "x"]]}]}
    path = tmp_path / "trace.json.gz"
    path.write_bytes(gzip.compress(json.dumps(content).encode()))
    assert recording.load(path) == Recording("trace.json.gz", "⚓é", "⚓xé", [[(1, 0, "x")]])


@given(messages=st.integers(9, 100_000), seed=st.integers(0, 2**32))
def test_leaders_are_killed_once_in_the_first_third_and_once_in_the_last(messages: int, seed: int) -> None:
    first, last = plan_kills(messages, seed)
    assert 1 <= first.message <= messages // 3
    assert 2 * messages // 3 < last.message <= messages
    assert last.hold_at == 2 * messages // 3 < last.message
    assert plan_kills(messages, seed) == [first, last], "the same seed gives the same moments"


def test_no_leader_is_killed_in_a_short_recording() -> None:
    assert plan_kills(8, 1) == []
