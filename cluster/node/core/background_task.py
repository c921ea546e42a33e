"""The protocol for background tasks: components of the node core that send, respond or retry on their own schedule.

A new task implements this protocol and is registered in `cluster.node.core.subsystems.tasks`. Most turns run a few commands and
skip all tasks. Tasks run when a deadline expires, with each heartbeat round, and after the wake-up flag `Schedule.tasks_due`
is set. Every event sets that flag except commands and Raft messages, so code that gives a task work on those paths must set it.
"""

from __future__ import annotations

from typing import Protocol


class BackgroundTask(Protocol):
    """A component of the node core that performs work of its own, driven by deadlines and `tick`."""

    @property
    def busy(self) -> bool:
        """Whether the task has work for the next turn even without new input."""
        ...

    @property
    def deadline_ms(self) -> float:
        """The time at which the task must run next even without new input, or infinity."""
        ...

    def tick(self, now_ms: float) -> None:
        """Perform any work that is due. Returns immediately if there is none."""
        ...
