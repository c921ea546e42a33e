"""Tests that the README's example document matches its comments, and that its picture is current.

tests/smoke runs its commands.
"""

from __future__ import annotations

from pathlib import Path

from cluster.simulate.importing import load
from docs.picture import generate
from tests.project.code_blocks import ROOT, blocks


def test_the_highest_bid_counts_and_nobody_sees_whose_it_is(tmp_path: Path) -> None:
    (sample,) = blocks(ROOT / "README.md", "python")
    (tmp_path / "auction.py").write_text(sample)
    auction = load(tmp_path / "auction.py").simulate(by="ann@acme")
    ann, bob = auction.visitor("ann@acme"), auction.visitor("bob@acme")
    screen = ann.watch()
    ann.bid(cents=300)
    bob.bid(cents=500)
    ann.bid(cents=400)
    assert screen.view == {"highest": 500}
    assert auction.state["bidder"] == "bob@acme"
    assert all(b"bob@acme" not in received for received in screen.received)


def test_the_picture_is_what_moot_status_prints_today() -> None:
    """A KeyError means that `moot status` needs data that the recording predates: run `make picture ARGS=--record`."""
    assert generate.PICTURE.read_text(encoding="utf-8") == generate.render(generate.load()), "run `make picture`"
