"""Tests that `moot doc answer` validates an answer before it contacts a cluster. tests/manual covers the tutorial's usage."""

from __future__ import annotations

from pathlib import Path

from tests.cli.terminal import called


def test_an_answer_must_be_json(tmp_path: Path) -> None:
    refused = called("doc", "answer", "duel/first", "paper", "--as", "alice@local", cwd=tmp_path)
    assert refused.code == 2
    assert "the answer is not JSON" in refused.err
    assert """quote a JSON string: '"yes"'""" in refused.err
