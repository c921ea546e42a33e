"""The state of a busy document, whose command or read is paused (`cluster.shard.preemption`)."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, NoReturn, cast

from cluster.documents.fibers import FIBERS, Fiber
from cluster.ids import DocumentId, LogIndex, Principal, ShardId
from cluster.shard.storage.keys import INDEX_MAX

if TYPE_CHECKING:
    from cluster.documents.runtime import Instance
    from cluster.shard.apply.task import Task
    from cluster.shard.model.document import LiveDocument


class _InUse:
    """Replaces the instance of a busy document, whose state belongs to a half-finished command or read."""

    def __getattr__(self, name: str) -> NoReturn:
        raise AssertionError("the state of a busy document must not be used")


_IN_USE: Final = cast("Instance", _InUse())


@dataclass(slots=True, eq=False)
class BusyState(ABC):
    """One replica's state for a busy document, whose work is paused in a fiber.

    spent_ms: how long that work has run so far.
    blocks_apply: whether apply has reached an entry that must wait for this run.
    must_save: whether a checkpoint has become due during the run.
    instance: the document's instance while the run is paused.
    withdrawn: the viewers and sources whose verdicts the document loses when the run ends.
    """

    live: LiveDocument
    fiber: Fiber
    shard: ShardId
    spent_ms: float
    blocks_apply: bool = field(default=False, kw_only=True)
    must_save: bool = field(default=False, kw_only=True)
    instance: Instance | None = field(default=None, kw_only=True)
    withdrawn: set[tuple[Principal, str]] = field(default_factory=set, kw_only=True)

    @property
    def id(self) -> DocumentId:
        return self.live.id

    @property
    @abstractmethod
    def channel(self) -> str:
        """What is running, for operators."""

    @property
    @abstractmethod
    def lacked(self) -> LogIndex:
        """The first applied entry that the document lacks, or INDEX_MAX."""

    @property
    def first_unsaved(self) -> LogIndex:
        """The oldest entry that the document's stored checkpoint is missing, or INDEX_MAX."""
        return LogIndex(self.live.first_unsaved or self.lacked)

    def hide(self) -> None:
        """Make any use of the document's state fail an assertion, even through an older reference to the document.

        The garbage collector loses sight of the run's writes too.
        """
        if (tree := self.live.tree) is not None:
            tree._journal.untrack()
        self.instance = self.live.instance
        if self.instance is not None:
            self.live.instance = _IN_USE

    def reveal(self) -> None:
        """Undo `hide`, so that the run can continue."""
        self.live.instance = self.instance
        self.instance = None

    def resume(self, slices: int) -> bool:
        """Run the work for some time slices, and return whether it has finished."""
        self.reveal()
        finished = FIBERS.resume(self.fiber, slices)
        if finished:
            self.spent_ms += self.fiber.threads_ms
        else:
            self.hide()
        return finished


@dataclass(slots=True, eq=False)
class BusyCommand(BusyState):
    """A busy document that has applied only part of its commands in one entry.

    task: the document's part of that entry.
    queued: its parts of later entries, which were already logged when it paused.
    recorded, recorded_ms: the parts before `task`, which wait for their responses, and how long they have run.
    """

    task: Task
    queued: list[Task] = field(default_factory=list)
    recorded: list[Task] = field(default_factory=list)
    recorded_ms: float = 0.0

    @property
    def tasks(self) -> list[Task]:
        """All parts that have not been answered, in log order."""
        return [*self.recorded, self.task, *self.queued]

    def take_next(self) -> None:
        """Go on to the first queued part, after `task` has been recorded."""
        self.recorded.append(self.task)
        self.recorded_ms += self.spent_ms
        self.task = self.queued.pop(0)

    @property
    def channel(self) -> str:
        return self.task.command.channel

    @property
    def lacked(self) -> LogIndex:
        return self.task.index


@dataclass(slots=True, eq=False)
class BusyRead(BusyState):
    """A busy document whose gate, policies or views are running for a viewer (`cluster.shard.reads.paused_reads`).

    call: the function that runs, and its arguments.
    exhausted: whether the code has exceeded a step budget.
    """

    who: Principal
    call: tuple[Callable[..., Any], tuple[Any, ...]]
    exhausted: bool = False

    @property
    def channel(self) -> str:
        return "-read"

    @property
    def lacked(self) -> LogIndex:
        return LogIndex(INDEX_MAX)
