"""Erases the files that nobody needs any more, and finds those that this node should have and has not.

A file is needed while a stored record here names it, or a promise for it lasts. A promise lasts until a command that is later
than it was applied: then it is certain that no command in the log names the file for the first time. If no such command comes,
the leader appends an entry without any. It may not have the same promise, so a follower tells it of one that is overdue.

What a replica named that left this node stays for an hour: the one that replaces it may still be fetching it. Nobody notes
which replica that was. So while more of them leave, a file goes when two looks, an hour apart, have found no name for it.

Only running replicas are asked for names. So nothing is erased while the disk has documents or entries that they do not show,
such as those of a replica that waits for a recovery. The hour begins again when that ends.

A node can have thousands of replicas. So a look takes several turns, and goes on where it was.

Invariants: names and promises are looked up only after the batches were written that may have changed them. A file that gets a
name while it is looked for stays (`Files.judged`).
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import suppress
from typing import Final

from cluster.core.context import CoreContext
from cluster.errors import StorageDamaged
from cluster.ids import NodeId
from cluster.shard.messages.files import Hold, HoldOverdue
from cluster.shard.model.files import Files
from cluster.shard.replica import ShardReplica

LOOK_MS: Final = 10_000.0
LEFT_MS: Final = 3_600_000.0
ROWS_AT_ONCE: Final = 256


class FileReconciler:
    """Of all files of this node. has_unsettled: see `HeldReplicas.has_unsettled`."""

    def __init__(self, context: CoreContext, files: Files, has_unsettled: Callable[[], bool], now_ms: float) -> None:
        self._has_unsettled = has_unsettled
        self._postponed = False
        """Whether erasures are postponed, because a file without a name may still be needed."""
        self._connected = context.connected
        self._replicas = context.replicas
        self._router = context.router
        self._clocks = context.clocks
        self._turn = context.turn
        self._slice: Callable[[], Callable[[], bool]] = context.slice
        self._files = files
        self._look_ms = now_ms
        self._doubted: dict[str, None] = {}
        """What may not be needed, and was so at the last look."""
        self._all_ms = now_ms + LEFT_MS
        """When all files are looked at: what named them may have left this node before it was started."""
        self._spared_ms = self._all_ms
        """Until then, a file without a name may be of the last replica that left."""
        self._looks: deque[Iterator[None]] = deque()
        """Those that are under way, step by step."""
        self._late: dict[ShardReplica, Hold] = {}
        """Those with a promise that needs a later command."""
        self._files.store.recover(self._turn.batch)

    @property
    def busy(self) -> bool:
        """Whether something is to be looked at now."""
        files = self._files
        return bool(files.unread or self._looks or files.damaged or files.size_lost or files.store.has_orphans)

    @property
    def deadline_ms(self) -> float:
        """When the next look is due."""
        waits = self._files.doubtful or self._doubted or self._files.holds or self._files.replica_left
        return min(self._look_ms if waits or self._postponed else math.inf, self._all_ms)

    def tick(self, now_ms: float) -> None:
        """Look at what is due, for one slice of time."""
        expired = self._slice()
        while self._files.damaged:
            self._files.found_damaged(self._files.damaged.popitem()[0], self._turn.batch)
        if self._files.replica_left:
            self._files.replica_left = False
            self._spared_ms = now_ms + LEFT_MS
            self._all_ms = min(self._all_ms, self._spared_ms)
        if now_ms >= self._look_ms and not self._looks:
            self._look_ms = now_ms + LOOK_MS
            doubted, self._doubted = self._doubted, self._files.doubtful
            self._files.doubtful = {}
            self._looks += [self._look_at_doubted(doubted), self._look_at_promises(self._clocks.wall_ms(now_ms))]
        if now_ms >= self._all_ms:
            spares = now_ms < self._spared_ms
            self._all_ms = self._spared_ms if spares else math.inf
            self._looks.append(self._look_at(self._files.store.hashes(), now_ms if spares else None))
            self._files.doubtful |= dict.fromkeys([*self._files.lacking, *self._files.away])  # or they are sought for ever
        if self._files.store.has_orphans and not self._looks:
            self._looks.append(self._erase_orphans())
        if self._looks:
            self._postpone_if_unsettled()
        if self._files.size_lost and not self._files.unread:
            self._files.size_lost, self._files.unread = False, dict.fromkeys(self._replicas)
        while self._files.unread:  # before anything is erased
            self._read_names()
            if expired():
                return
        while self._looks:
            for _ in self._looks[0]:
                if expired():
                    return
            self._looks.popleft()
        late, self._late = self._late, {}
        for replica, hold in late.items():
            if replica.leads:
                replica.request_tracker.propose_time(now_ms, self._clocks.time_of(replica, now_ms), self._turn)
            elif replica.leader_node in self._connected and _has_applied_all(replica):
                self._turn.send_now(replica.leader_node, HoldOverdue(replica.id, hold.until_ms))

    def on_overdue(self, node: NodeId, item: HoldOverdue, now_ms: float) -> None:
        """A follower needs a later entry to end a promise. If none comes, it says so again."""
        replica = self._replicas.get(item.shard)
        if replica is None or not replica.leads or self._files.no_room:
            return
        time_ms = self._clocks.time_of(replica, now_ms)
        if time_ms >= item.until_ms:  # the clock of the follower may be ahead
            replica.request_tracker.propose_time(now_ms, time_ms, self._turn)

    def _postpone_if_unsettled(self) -> None:
        """Called in every turn of a look, because a replica may stop between two of them."""
        self._postponed = self._has_unsettled()
        if self._postponed:
            self._files.judged = ""
            self._files.replica_left = True
            self._files.left_over.clear()

    def _erase_orphans(self) -> Iterator[None]:
        """Erase the parts of files whose notes were damaged."""
        with suppress(StorageDamaged):  # the next start searches again
            receipts = yield from self._files.store.find_orphans()
            self._files.store.erase_orphans(self._turn.batch, receipts)

    def _look_at_doubted(self, doubted: dict[str, None]) -> Iterator[None]:
        """Erase those of these files that nobody needs, or leave them to a later look."""
        yield from self._look_at(doubted)
        if self._postponed:
            self._files.doubtful |= doubted

    def _look_at(self, hashes: Iterable[str], sparing_ms: float | None = None) -> Iterator[None]:
        """Erase those of these files that nobody needs. sparing_ms: the time, if they go only after an hour without a name."""
        for hash in hashes:
            if self._postponed:
                return
            self._files.judged = hash
            named = hash in self._files.held or (yield from self._names(hash))
            unneeded = not named and self._files.judged == hash and hash not in self._files.held
            if unneeded and (sparing_ms is None or sparing_ms >= self._files.left_over.setdefault(hash, sparing_ms) + LEFT_MS):
                self._files.store.erase(self._turn.batch, hash)
                self._files.lacks_no_more(hash)
            yield

    def _names(self, hash: str) -> Generator[None, None, bool]:
        """Find out whether a record here names a file. Each step looks at one replica."""
        for shard in list(self._replicas):
            replica = self._replicas.get(shard)
            if replica is not None and replica.stored.names_file(hash):
                if replica.stored.leaving is not None:  # what left with a split is cleared away without a word
                    self._files.doubtful[hash] = None
                return True
            yield
        return False

    def _look_at_promises(self, wall_ms: float) -> Iterator[None]:
        """Release those that are over. Each step looks at one."""
        for hold in list(self._files.holds.values()):
            replica = self._replicas.get(self._router.shard_of(hold.space, hold.key))
            if self._files.holds.get(hold.upload) is not hold:
                continue  # it was renewed meanwhile
            if self._is_over(hold, replica, wall_ms):
                self._release(hold, replica)
            elif replica is not None and wall_ms >= hold.until_ms:
                self._late[replica] = hold
            yield

    def _release(self, hold: Hold, replica: ShardReplica | None) -> None:
        """End a promise. That must not cut short the hour of a file whose replica has left, or leaves before the next look."""
        if replica is None:  # its document may name the file
            self._files.replica_left = True
        # A record that gives up a name says so. What left with a split does not.
        stays = replica is None or (replica.stored.leaving is None and replica.stored.names_file(hold.hash))
        self._files.release(hold, self._turn.batch, doubted=not stays)

    def _is_over(self, hold: Hold, replica: ShardReplica | None, wall_ms: float) -> bool:
        if self._postponed and (replica is None or replica.health.failed):  # entries on the disk may name the file
            return False
        if replica is None:  # it has left this node, and others have promised the same
            return wall_ms >= hold.until_ms + self._files.hold_ms
        return replica.applied_ms >= hold.until_ms

    def _read_names(self) -> None:
        """Find out which files the next documents of a shard name that are not here."""
        shard, after = next(iter(self._files.unread.items()))
        replica = self._replicas.get(shard)
        last = b""
        if replica is not None:
            with suppress(StorageDamaged):  # the index is written again with the records
                found, last = replica.stored.named_files(after or b"", ROWS_AT_ONCE)
                for hash, size in found.items():
                    self._files.need(hash, size)
                self._files.found_named(found)
        if last:
            self._files.unread[shard] = last
        else:
            del self._files.unread[shard]
            if not self._files.unread:
                self._files.unread = {}  # at the start it had all shards, and would keep that room


def _has_applied_all(replica: ShardReplica) -> bool:
    """Whether a follower keeps up. If not, more entries would not end its promises."""
    return replica.health.may_propose and replica.applied == replica.raft.last_index
