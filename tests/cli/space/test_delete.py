"""Tests that `moot space delete` requires confirmation."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.foundation.command_errors import Exit
from tests.cli.plans import answering, planned
from tests.cli.scripted import ScriptedNode, typed


@pytest.mark.parametrize(
    ("answer", "code"), [("chat", Exit.DONE), ("y", Exit.REFUSED), ("", Exit.REFUSED), (None, Exit.REFUSED)]
)
async def test_only_typing_the_name_deletes_the_space(
    node: ScriptedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, answer: str | None, code: Exit
) -> None:
    node.answers["DeleteSpace"] = [{"changed": True}]
    node.answers["GetPlan"] = [planned(data=["all documents are deleted"])]
    answering(monkeypatch, answer)
    assert (await typed(node, tmp_path, "space", "delete", "chat")).code == code
    assert len(node.asked("DeleteSpace")) == (code is Exit.DONE)
