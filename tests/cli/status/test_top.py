"""Tests for `moot top` when it cannot redraw in place, and while the nodes are unreachable."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from cluster.cli.status import top
from cluster.foundation.command_errors import Exit
from cluster.tools.rpc.next_steps import Unreached
from cluster.tools.status.load import added_up
from tests.cli.terminal import called


def test_a_pipe_gets_each_refresh_and_top_waits_for_unreachable_nodes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    answers = ["n1", Unreached("no node answered", ""), "n2", BrokenPipeError()]

    async def busy_data(places: object) -> dict[str, Any]:
        answer = answers.pop(0)
        if isinstance(answer, Exception):
            raise answer
        return {**added_up([]), "silent": [answer]}

    monkeypatch.setattr(top, "busy_data", busy_data)
    monkeypatch.setattr(top, "REFRESH_S", 0)
    shown = called("top", "--address", "127.0.0.1:1", cwd=tmp_path)
    assert shown.code == Exit.DONE
    assert [line for line in shown.out.splitlines() if "answer" in line] == [
        "n1: no answer",
        "no node answered",
        "n2: no answer",
    ]
