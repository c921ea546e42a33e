"""A part of a node that gets a turn: it sends, answers or repeats something by itself, and not only when asked.

A new part needs these members, and a place among the parts of `cluster.core.node_core`. Most turns run a few commands and
visit no
part. They are asked when their time has come, with each round of heartbeats, and after `Schedule.parts_called` was set: by
every event of the pump but commands and the messages of Raft. If these give a part work, it must set this itself.
"""

from __future__ import annotations

from typing import Protocol


class BackgroundTask(Protocol):
    """One of a node's parts."""

    @property
    def busy(self) -> bool:
        """Whether the next turn has work here, even if nothing arrives."""
        ...

    @property
    def deadline_ms(self) -> float:
        """When a turn must come for this part, whatever arrives; infinite for never."""
        ...

    def tick(self, now_ms: float) -> None:
        """Do what is due. Returns at once if that is nothing."""
        ...
