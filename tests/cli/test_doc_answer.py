"""`moot doc answer` says what is wrong with an answer before it asks a cluster. tests/manual types it as the tutorial does."""

from __future__ import annotations

from pathlib import Path

from tests.cli.terminal import called


def test_an_answer_is_json(tmp_path: Path) -> None:
    refused = called("doc", "answer", "duel/first", "paper", "--as", "alice@local", cwd=tmp_path)
    assert refused.code == 2
    assert "the answer is not JSON" in refused.err
    assert """quote a JSON string: '"yes"'""" in refused.err
