"""Tests for `moot chaos history` with real processes."""

import pytest

from chaos.live.history.nemesis import KINDS
from tests.cli.terminal import called

pytestmark = [pytest.mark.slow, pytest.mark.extended]


def test_the_history_is_linearizable_under_every_kind_of_fault(tmp_path):
    done = called("chaos", "history", "--seconds", "1", "--output", str(tmp_path), "--json", cwd=tmp_path)
    assert done.code == 0, done.out
    assert {fault["kind"] for fault in done.json["faults"] if fault["confirmed"]} == set(KINDS)
    operations = sum(done.json["operations"].values())
    assert (tmp_path / "porcupine.jsonl").read_text().count("\n") == operations
    assert (tmp_path / "elle.edn").read_text().count("\n") == 2 * operations


def test_a_planted_stale_read_fails_the_run(tmp_path):
    done = called("chaos", "history", "--seconds", "1", "--output", str(tmp_path), "--plant-stale-read", "--json", cwd=tmp_path)
    assert (done.code, done.json["checker"]) == (1, "not linearizable"), done.out
    assert "does not fit" in (tmp_path / "report.html").read_text("utf-8")
