"""Replays recorded histories with the current code."""

from __future__ import annotations

from typing import Any

from cluster.documents.runtime import ADDED_CHANNEL, Program
from cluster.replay.verify import Replay
from tests.upgrade.histories.recordings import History


def first_difference(history: History, programs: dict[str, Program]) -> str:
    """Describe where the replay departs from a history: in an outcome, in steps, or in the hash chain. Empty if it does not.

    programs: a cache of loaded code.
    """
    replay = Replay(history, programs)
    replay.begin()
    for row in history["commands"]:
        outcome = replay.step(row)
        command = f"command {row['position']['index']} ({row['kind']} {row['channel']})"
        if difference := replay.mismatch:
            return f"{command}: {difference.what} {difference.replayed} instead of {difference.logged} {outcome.error}"
        if outcome.steps != row["steps"] and _reports_all_steps(row, replay):
            return f"{command}: {outcome.steps} steps instead of {row['steps']}"
    replay.close()
    return "" if replay.live.chain.hex() == history["chain"] else "the hash chain differs"


def _reports_all_steps(row: dict[str, Any], replay: Replay) -> bool:
    """Release 0.2.0 left the gate out of the steps that it reported for a batch of increments. No outcome depended on them."""
    return row["channel"] != ADDED_CHANNEL or replay.live.program.semantics != 2
