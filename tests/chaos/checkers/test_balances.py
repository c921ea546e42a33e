"""Tests that the balance checker detects rejections that mask the result of a command that executes."""

from __future__ import annotations

from collections import Counter
from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock

import pytest

from chaos.checkers.balances import SPACE, Balances
from chaos.checkers.violation import Violation
from cluster.errors import BalanceExhausted
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Reply
from cluster.shard.model.entries import CommandKind, LogCommand

SHARD, INDEX, TERM = 1, 7, 2
LOGGED_MS, RAN_MS = 100.0, 300.0
COMMAND = LogCommand(CommandKind.SEND, SPACE, "t0", "ring", b"{}", "c0@sim", b"session", 1, 0, b"")


def refuse_and_run(sent_ms: float, *, runs_first: bool) -> None:
    """An attempt that was sent at this time is refused, and another one runs."""
    consensus = SimpleNamespace(committed={SHARD: {INDEX: (TERM, b"")}}, written_ms={(SHARD, INDEX, TERM): LOGGED_MS})
    world: Any = SimpleNamespace(scenario=SimpleNamespace(authored=None), now_ms=RAN_MS, marks=Counter(), consensus=consensus)
    checker, refusal = Balances(world), Reply(1, failure=failure_of(BalanceExhausted("used up")))
    if runs_first:
        checker.replica_ran(MagicMock(), SHARD, INDEX, 0, COMMAND)
    checker.record_reply(refusal, (SPACE, COMMAND.key, COMMAND.session, COMMAND.sequence), sent_ms)
    if not runs_first:
        checker.replica_ran(MagicMock(), SHARD, INDEX, 0, COMMAND)


@pytest.mark.parametrize("runs_first", [False, True])
def test_a_retry_is_not_rejected_once_the_command_is_logged(runs_first: bool) -> None:
    refuse_and_run(LOGGED_MS - 1, runs_first=runs_first)
    with pytest.raises(Violation, match="rejected the retry of a logged command"):
        refuse_and_run(LOGGED_MS + 1, runs_first=runs_first)
