"""What keeps a document from receiving or storing a revocation: its condition, and whether it is in memory.

Each function asserts that it had its effect, so that a cell cannot pass by accident.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Final

from chaos.privacy.revocation.world import OWNER, STATE_BYTES_MAX, World, request
from cluster.documents.deploy.bundle import from_path
from cluster.errors import BalanceExhausted, BudgetExceeded, DocumentFrozen
from cluster.foundation.session.operations import Kind
from cluster.node.admin import account
from cluster.shard.model.document import FREEZE_AFTER_POISON
from cluster.shard.model.usage import ACCOUNTS
from cluster.shard.persistence.eviction import evict
from cluster.shard.persistence.housekeeping import IDLE_MS
from cluster.shard.storage.engine import Batch
from cluster.simulate import Simulation

Change = Callable[[World, Simulation], None]
UNTIL_CHECKPOINT: Final = timedelta(milliseconds=2 * IDLE_MS)


def _nothing(world: World, subject: Simulation) -> None:
    pass


@dataclass(frozen=True, slots=True)
class Condition:
    """A state of a document during the revocation.

    begin, end: put a document into the state, and take it out again.
    may_fail_closed: whether the document may deny the successor while it is in the state.
    may_suspend: whether its watches and links may keep their last value meanwhile, provided that they receive no other.
    takes_writes: whether it must accept a message that cannot read the link.
    """

    begin: Change = _nothing
    end: Change = _nothing
    may_fail_closed: bool = True
    may_suspend: bool = False
    takes_writes: bool = False


def pad(subject: Simulation, length: int) -> str:
    """Write to a document, and return the reason for a failure or an empty string."""
    failure = request(subject, OWNER, Kind.SEND, "pad", {"length": length}).failure
    return "" if failure is None else failure.reason


def _fill(world: World, subject: Simulation) -> None:
    fits, too_long = 0, STATE_BYTES_MAX
    while too_long - fits > 1:
        middle = (fits + too_long) // 2
        fits, too_long = (fits, middle) if pad(subject, middle) else (middle, too_long)
    assert pad(subject, too_long) == BudgetExceeded.reason


def _empty(world: World, subject: Simulation) -> None:
    assert not pad(subject, 0)


def _freeze(world: World, subject: Simulation) -> None:
    subject.node.document(subject.document).frozen = FREEZE_AFTER_POISON
    # A real freeze is the outcome of a command, which notifies the leader's tasks and leads to a checkpoint.
    subject.repair([{"op": "replace", "path": "/padding", "value": "x"}], reason="freeze")
    assert pad(subject, 0) == DocumentFrozen.reason


def _thaw(world: World, subject: Simulation) -> None:
    subject.repair([], reason="thaw", thaw=True)


def _exhaust(world: World, subject: Simulation) -> None:
    if subject.node.core.metadata.find_space(ACCOUNTS) is None:
        subject.node.deploy(ACCOUNTS, from_path(Path(account.__file__)).encode())
        _fund(subject, 1)
    assert BalanceExhausted.reason in (pad(subject, 0) for _ in range(3))  # the first writes are an overdraft


def _fund(subject: Simulation, steps: int) -> None:
    subject.node.operate(Kind.SEND, "fund", {"space": subject.space, "steps": steps})


def _cut_off(world: World, subject: Simulation) -> None:
    subject.part(world.staff)


CONDITIONS: Final = {
    "healthy": Condition(may_fail_closed=False),
    "full": Condition(_fill, _empty),
    "frozen": Condition(_freeze, _thaw, may_suspend=True),
    "out of balance": Condition(_exhaust, lambda world, subject: _fund(subject, 10**9)),
    "cut off": Condition(_cut_off, lambda world, subject: subject.join(), may_suspend=True, takes_writes=True),
}


def _evict(world: World, subjects: list[Simulation], *, restart: bool) -> None:
    if restart:
        world.staff.advance(UNTIL_CHECKPOINT)  # otherwise the restart would load the documents to replay their commands
        world.staff.restart()
    world.staff.advance(UNTIL_CHECKPOINT)
    core = world.staff.node.core
    replica = core.replicas[core.routing.shard_of(*world.staff.document)]
    cache, batch = replica.cache, Batch()
    bytes_max, cache.budget.bytes_max = cache.budget.bytes_max, 0
    evict(cache, batch, replica.fanout.documents, lambda: False)
    cache.budget.bytes_max = bytes_max
    assert not batch, "the documents already had checkpoints"
    assert all(cache.peek(*subject.document) is None for subject in subjects)


RESIDENCES: Final[dict[str, Callable[[World, list[Simulation]], None]]] = {
    "in memory": lambda world, subjects: None,
    "evicted": lambda world, subjects: _evict(world, subjects, restart=False),
    "restarted": lambda world, subjects: _evict(world, subjects, restart=True),
}
