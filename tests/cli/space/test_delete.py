"""Tests that `moot space delete` requires confirmation."""

from __future__ import annotations

from pathlib import Path

import pytest
import typer

from cluster.cli.space import delete
from cluster.foundation.command_errors import Exit
from tests.cli.scripted import ScriptedNode, typed


@pytest.mark.parametrize(("answer", "code"), [("chat", Exit.DONE), ("y", Exit.REFUSED), ("", Exit.REFUSED), (None, Exit.USAGE)])
async def test_only_typing_the_name_deletes_the_space(
    node: ScriptedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, answer: str | None, code: Exit
) -> None:
    node.answers["DeleteSpace"] = [{"changed": True}]
    monkeypatch.setattr(delete, "in_terminal", lambda: answer is not None)
    monkeypatch.setattr(typer, "prompt", lambda *_, **__: answer)
    assert (await typed(node, tmp_path, "space", "delete", "chat")).code == code
    assert [each["check_only"] for each in node.asked("DeleteSpace")] == ([True, False] if code is Exit.DONE else [True])
