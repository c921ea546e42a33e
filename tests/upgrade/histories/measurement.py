"""Measures how well the recorded probes protect the old sides of the branches on bundle formats.

    python -m tests.upgrade.histories.measurement             which old sides does a history take?
    python -m tests.upgrade.histories.measurement --break     without which of them does a history fail to replay?

Both leave out the branches in `remaining.NO_RESULT`. The first fails below `SHARE_MIN`. The second takes a few minutes, and is
a lower bound: it breaks many branches at once, and two of them can cancel each other out.
"""

from __future__ import annotations

import gc
import importlib
import os
import sys
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Final

from tests.upgrade.histories import recordings, remaining
from tests.upgrade.histories.branches import Branch, observe
from tests.upgrade.histories.recordings import History

SHARE_MIN: Final = 0.9
REPLAYS: Final = "tests.upgrade.histories.replays"
"""This module imports Moot, so it can be imported only after `observe`."""


class Measurement:
    """All branches of the source, and the histories of the probes. A process can have only one."""

    def __init__(self) -> None:
        self.branches = observe()
        self._histories = [each for path in recordings.of_probes() for each in recordings.read(path).values()]

    def not_taken(self, branches: Sequence[Branch]) -> list[Branch]:
        """The branches whose old side no history takes."""
        assert _replay(self._histories), "a history does not replay: run test_replay.py"
        return [branch for branch in branches if not branch.is_taken]

    def not_needed(self, branches: Sequence[Branch]) -> list[Branch]:
        """The branches without whose old side every history still replays."""
        importlib.import_module(REPLAYS)
        gc.freeze()  # a collection in a child would copy the whole heap
        at_import = [branch for branch in branches if branch.is_taken]
        left = [branch for branch in branches if not branch.is_taken]
        for history in self._histories:
            assert _replay_in_child([history], broken=[]), "a history does not replay: run test_replay.py"
            left = _not_needed_by(history, left)
        return left + [branch for branch in at_import if _replay_in_child(self._histories, broken=[branch])]


def _not_needed_by(history: History, branches: list[Branch]) -> list[Branch]:
    """Bisect, because a history needs few of the branches."""
    if _replay_in_child([history], broken=branches):
        return branches
    if len(branches) == 1:
        return []
    half = len(branches) // 2
    return _not_needed_by(history, branches[:half]) + _not_needed_by(history, branches[half:])


def _replay(histories: Sequence[History]) -> bool:
    first_difference = importlib.import_module(REPLAYS).first_difference
    programs = {}
    return not any(first_difference(history, programs) for history in histories)


def _replay_in_child(histories: Sequence[History], broken: Sequence[Branch]) -> bool:
    """Replay in a copy of this process, so that a broken branch leaves nothing in Moot's caches."""
    if child := os.fork():
        return os.waitpid(child, 0)[1] == 0
    replays = False
    try:
        for branch in broken:
            branch.is_broken = True
        if any(branch.is_taken for branch in broken):  # it has built a table at import, so import Moot again
            for name in [name for name in sys.modules if name == REPLAYS or name.partition(".")[0] == "cluster"]:
                del sys.modules[name]
        replays = _replay(histories)
    finally:
        os._exit(not replays)


def reason_for(branch: Branch, reasons: Mapping[str, Sequence[str]]) -> str:
    """The reason under which a branch is listed, or empty."""
    return next((reason for reason, names in reasons.items() if any(fnmatchcase(branch.name, name) for name in names)), "")


def main(arguments: Sequence[str]) -> str:
    """Print the branches that no history protects, and the share of the others. Returns an error, or empty."""
    if list(arguments) not in ([], ["--break"]):
        return "usage: python -m tests.upgrade.histories.measurement [--break]"
    measurement = Measurement()
    counted = [branch for branch in measurement.branches if not reason_for(branch, remaining.NO_RESULT)]
    missed = measurement.not_needed(counted) if arguments else measurement.not_taken(counted)

    for branch in missed:
        print(f"{branch.place}: {branch.name}", reason_for(branch, remaining.NOT_REACHED), sep="    ")
    protected = len(counted) - len(missed)
    share = protected / len(counted)
    print(f"{len(measurement.branches)} branches, of which {len(counted)} change a result")
    print(f"the histories {'need' if arguments else 'take'} the old side of {protected} ({share:.1%})")
    return "" if arguments or share >= SHARE_MIN else f"that is less than {SHARE_MIN:.0%}: add probes, and record them"


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]) or 0)
