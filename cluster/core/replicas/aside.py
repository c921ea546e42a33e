"""Sets a reserve aside to make way for a new replica of its shard, and moves it back if a second recovery needs it.

A node stores one log per shard id. Before it accepts an invitation, it therefore copies the reserve to a separate key space
(`keys.aside`), one slice per turn. A single batch then erases the original and records that the copy is the reserve. Moving it
back works the same way. If the node restarts during a copy, the copy starts again.

A running replica can be copied aside too. It is suspended during the copy, and keeps its data.

Invariant: the records on disk always refer to one complete copy of the reserve.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator

from msgspec.structs import replace

from cluster.core import node_metadata
from cluster.core.context import CoreContext
from cluster.core.node_metadata import Aside, Held, Phase
from cluster.core.replicas.held import HeldReplicas
from cluster.errors import StorageDamaged
from cluster.ids import ShardId, Term
from cluster.raft.events import Committed
from cluster.shard.model.files import Files
from cluster.shard.persistence.snapshot import erase_stored
from cluster.shard.salvage import ReadSalvage, Salvage, Unsalvageable
from cluster.storage import keys
from cluster.storage.engine import Batch
from cluster.storage.shard_copy import mark_damaged

CopyShard = Callable[[ShardId, ShardId], Iterator[Batch]]


class ReservesAside:
    """A background task that moves the data of a node's reserve replicas to separate storage keys and back.

    It must run first in each turn, because its reads would miss any writes that other components had already added to the
    turn's batch.
    """

    def __init__(
        self, context: CoreContext, files: Files, held: HeldReplicas, copy: CopyShard, read_salvage: ReadSalvage
    ) -> None:
        self._replicas = context.replicas
        self._files = files
        self._liveness = context.liveness
        self._schedule = context.schedule
        self._turn = context.turn
        self._held = held
        self._copy = copy
        self._read_salvage = read_salvage
        self._moving: dict[ShardId, Iterator[Batch] | None] = {
            shard: None for shard, each in held.aside.items() if each.phase is not Phase.ASIDE
        }
        """The remaining slices of each copy; None before the first slice."""
        self._salvages: dict[ShardId, Salvage | Unsalvageable] = {}
        self._faults: dict[ShardId, str] = {}
        """For each suspended replica, why no recovery may continue from its copy, or an empty string."""
        self.busy = bool(self._moving)
        self.deadline_ms = math.inf

    def set_aside(self, shard: ShardId, lost: Held | None = None) -> None:
        """Start to set a reserve aside, replacing any earlier one. It stays usable in place until the copy is complete.

        lost: the record under which a lost replica is set aside instead.
        """
        if shard not in self._moving:
            self._salvages.pop(shard, None)
            self._begin(Aside(lost or self._held.reserves[shard], Phase.LEAVING))

    def copy_aside(self, reserve: Held) -> None:
        """Suspend a running replica, and start copying it aside as this reserve, in place of any earlier one.

        The replica's own record and data do not change, so a restart discards the partial copy and opens the replica.
        """
        shard = reserve.shard.shard
        replica = self._replicas[shard]
        self._faults[shard] = replica.health.damaged or replica.health.diverged
        committed = Committed(replica.raft.commit_index, replica.raft.term_of(replica.raft.commit_index))
        replica.checkpoint(self._turn)
        self._held.stop(shard)
        self._held.open_again(shard)
        self._held.suspended.add(shard)
        self._held.committed[shard] = committed
        self._salvages.pop(shard, None)
        self._begin(Aside(reserve, Phase.LEAVING))

    def put_back(self, shard: ShardId) -> None:
        """Erase the replica that took a reserve's place, and start to move the reserve back."""
        if shard in self._moving:
            return
        if shard in self._replicas:
            self._held.remove(shard, Term(0))
        self._held.erase_reserve(shard)
        self._liveness.accept(shard)
        self._begin(replace(self._held.aside[shard], phase=Phase.RETURNING))

    def is_moving(self, shard: ShardId) -> bool:
        """Whether a copy in either direction is in progress."""
        return shard in self._moving

    @property
    def lacks_room(self) -> bool:
        """Whether the disk is full, which pauses all copies."""
        return bool(self._files.no_room)

    def is_stalled(self, shard: ShardId) -> bool:
        """Whether a replica is suspended for a copy that a full disk has paused."""
        return shard in self._held.suspended and self.lacks_room

    def is_returning(self, shard: ShardId) -> bool:
        """Whether a reserve is being copied back to the shard's keys, in which case no replica may be created."""
        return shard in self._moving and self._held.aside[shard].phase is Phase.RETURNING

    def salvage(self, shard: ShardId) -> Salvage | Unsalvageable | None:
        """Return the recoverable state of a reserve that is set aside, or None. Move it back before writing that state."""
        aside = self._held.aside.get(shard)
        if aside is None or aside.phase is Phase.LEAVING:
            return None
        if shard not in self._salvages:
            self._salvages[shard] = self._read_salvage(keys.aside(shard), aside.reserve.first)
        return self._salvages[shard]

    def is_corrupt(self, shard: ShardId) -> bool:
        """Whether a reserve is set aside from which no recovery can continue."""
        return isinstance(self.salvage(shard), Unsalvageable)

    def found_unreadable(self, shard: ShardId, why: str) -> None:
        """Mark a reserve as corrupt, so that no recovery continues from it."""
        known = self.salvage(shard)
        if isinstance(known, Salvage):
            self._salvages[shard] = known.as_corrupt(why)

    def erase(self, shard: ShardId) -> None:
        """Erase the copy of a shard that is set aside."""
        erase_stored(keys.aside(shard), self._turn.batch)
        node_metadata.forget_aside(self._turn.batch, shard)
        del self._held.aside[shard]
        self._held.suspended.discard(shard)
        self._moving.pop(shard, None)
        self._faults.pop(shard, None)
        self._salvages.pop(shard, None)

    def tick(self, now_ms: float) -> None:
        """Copy one slice, unless the disk is full."""
        for shard in [shard for shard in self._moving if self._is_outdated(shard)]:
            self.erase(shard)
        self.busy = bool(self._moving) and not self._files.no_room
        if self.busy:
            shard = next(filter(self.is_returning, self._moving), next(iter(self._moving)))  # an operator is waiting for these
            try:
                self._step(shard)
            except StorageDamaged as error:
                self._give_up(shard, error.message)

    def _is_outdated(self, shard: ShardId) -> bool:
        """Whether the original was released or revived during the copy."""
        aside, record = self._held.aside[shard], self._held.records[shard]
        is_stopped = shard in self._held.suspended or (not record.replica and record.lost == aside.reserve.lost)
        return aside.phase is Phase.LEAVING and not is_stopped

    def _step(self, shard: ShardId) -> None:
        if shard in self._held.suspended and not self._held.is_written(shard):
            return
        returns = self.is_returning(shard)
        source, target = (keys.aside(shard), shard) if returns else (shard, keys.aside(shard))
        slices = self._moving[shard]
        if slices is None:
            erase_stored(target, self._turn.batch)
            slices = self._moving[shard] = self._copy(source, target)
        if (batch := next(slices, None)) is not None:
            self._turn.batch.extend(batch)
        elif returns:
            reserve, now = self._held.aside[shard].reserve, self._held.records[shard]
            self._held.save(replace(reserve, highest=now.highest, term=now.term))
            self._held.erased_at.pop(shard, None)
            self.erase(shard)
        else:
            self._rest(shard)

    def _give_up(self, shard: ShardId, why: str) -> None:
        """End the move of a reserve that is partly unreadable. It stays aside, and no recovery continues from it.

        Of a reserve that was leaving, only the readable data is kept, so that the shard can get a second copy on this node.
        """
        returns = self.is_returning(shard)
        self._rest(shard)
        if returns:
            self.found_unreadable(shard, why)

    def _rest(self, shard: ShardId) -> None:
        """End a copy, so that the reserve is the data that is set aside."""
        del self._moving[shard]
        self._erase_original(shard)
        self._save(replace(self._held.aside[shard], phase=Phase.ASIDE))

    def _erase_original(self, shard: ShardId) -> None:
        """Erase the data under the shard's own keys. A suspended replica resumes instead, and passes any fault to its copy."""
        if shard in self._held.suspended:
            self._held.suspended.remove(shard)
            if fault := self._faults.pop(shard):
                self._turn.batch.extend(mark_damaged(keys.aside(shard), fault))
        elif shard in self._held.lost:
            self._held.erase(shard)
        else:
            self._held.erase_reserve(shard)

    def _begin(self, aside: Aside) -> None:
        self._save(aside)
        self._moving[aside.reserve.shard.shard] = None
        self._schedule.parts_called = self.busy = True

    def _save(self, aside: Aside) -> None:
        self._held.aside[aside.reserve.shard.shard] = aside
        node_metadata.remember_aside(self._turn.batch, aside)
