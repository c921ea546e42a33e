"""Tests for reading payloads and patches from files as editors, shells and phones encode them. No request is sent."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from cluster.cli.doc.commands import _payload
from cluster.cli.doc.repair import _operations
from cluster.foundation.command_errors import WrongUsage


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_files_are_sent_as_utf_8(tmp_path: Path, encoding: str) -> None:
    file = tmp_path / "tea.json"
    file.write_bytes('{"text":\r\n"café"}'.encode(encoding))
    assert _payload(f"@{file}") == '{"text":\r\n"café"}'.encode()
    patch = [{"op": "replace", "path": "/title", "value": "café"}]
    file.write_bytes(json.dumps(patch, ensure_ascii=False).encode(encoding))
    assert _operations(str(file)) == patch


@pytest.mark.parametrize(
    ("written", "next_step"),
    [
        ('{"text": "café"}'.encode("cp1252"), "save the file as UTF-8"),
        ("{“text”: “tea”}".encode(), "straight quotes"),
        (b"{text: tea}", "correct the file"),
    ],
)
def test_an_unreadable_file_is_reported_with_a_fix(tmp_path: Path, written: bytes, next_step: str) -> None:
    file = tmp_path / "tea.json"
    file.write_bytes(written)
    with pytest.raises(WrongUsage) as raised:
        _payload(f"@{file}")
    assert next_step in raised.value.next_step
    assert str(file) in raised.value.what
    file.write_text('{"op": "add"}')
    with pytest.raises(WrongUsage, match=file.name):
        _operations(str(file))


def test_bad_json_on_the_command_line_is_answered_with_advice_for_the_shell() -> None:
    with pytest.raises(WrongUsage, match="the parameters are not JSON") as raised:
        _payload("{text: tea}")
    assert "quote them for the shell" in raised.value.next_step
