"""Tests that `moot up` finds the worker functions of its project and forwards their output."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from cluster.cli.local.project_workers import _pass_on, has_workers


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_project_file_is_recognized_as_editors_save_it(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "pyproject.toml").write_text('[tool.moot]\ndocument = "shop.py"\n', encoding)
    (tmp_path / "till.py").write_text("from moot.workers import worker\ndef unfinished(")
    assert has_workers(tmp_path)


async def test_lines_of_any_length_are_forwarded() -> None:
    lines, told = asyncio.StreamReader(limit=8), list[str]()
    lines.feed_data(b"short\n" + b"x" * 30 + b"\nno end")
    lines.feed_eof()
    await _pass_on(lines, told.append)
    assert [line for line in told if line] == ["short", "x" * 30, "no end"]
