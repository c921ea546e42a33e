"""The owner of all paused work of a node: its commands, upgrades, reads, loads and validations.

Invariant: no run waits for another while that one stands still (`stands_still`).
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from cluster.documents.fibers import FIBERS


class PausedWork:
    """The decisions that concern all paused fibers of this process.

    is_finishing: whether the node is blocked until some runs have ended.
    """

    def __init__(self) -> None:
        self.is_finishing = False

    @property
    def stands_still(self) -> bool:
        """Whether some runs may get no time slice until the running one ends, so that it must not wait for what they hold."""
        return self.is_finishing

    @contextmanager
    def finishing(self) -> Iterator[None]:
        """Wrap a block that resumes runs until they end, without returning to the node's loop."""
        assert not self.is_finishing, "a run that is being finished does not finish others"
        self.is_finishing = True
        try:
            yield
        finally:
            self.is_finishing = False

    def cancel_all(self) -> None:
        """Cancel all runs. Their documents must never be used or saved afterward."""
        for fiber in list(FIBERS.paused):
            FIBERS.cancel(fiber)


PAUSED_WORK: Final = PausedWork()
