"""Garbage collection of large files. It also finds the files that this node should have but does not.

A file is needed while a local checkpoint references it or a hold covers it. A hold ends when a command with a timestamp after
its expiry is applied, because no later command in the log can then be the first to reference the file. If no such command
arrives, the leader appends an empty entry. The leader may not have the same hold, so a follower notifies it when one is
overdue.

The files of a replica that has left this node are kept for an hour, because its replacement may still be fetching them. Their
former replica is not recorded, so while replicas keep leaving, a file is deleted after two scans, an hour apart, find no
reference.

Only running replicas are checked for references. Nothing is deleted while the disk has other documents or entries, such as
those of a replica that awaits recovery. The hour restarts when that condition ends.

A node can have thousands of replicas, so a scan is spread over several turns.

Invariants: references and holds are read only after the batches that may have changed them are written. A file that gains a
reference while it is being checked is kept (`Files.judged`).
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import suppress
from typing import Final

from cluster.errors import StorageDamaged
from cluster.ids import NodeId
from cluster.node.core.context import CoreContext
from cluster.shard.files.state import Files
from cluster.shard.messages.files import Hold, HoldOverdue
from cluster.shard.replica import ShardReplica

LOOK_MS: Final = 10_000.0
LEFT_MS: Final = 3_600_000.0
ROWS_AT_ONCE: Final = 256


class FileReconciler:
    """Deletes this node's unreferenced large files, and finds referenced files that are missing.

    has_unsettled: see `ReplicaRegistry.has_unsettled`.
    """

    def __init__(self, context: CoreContext, files: Files, has_unsettled: Callable[[], bool], now_ms: float) -> None:
        self._has_unsettled = has_unsettled
        self._postponed = False
        """Whether deletions are postponed, because a file with no visible reference may still be needed."""

        self._connected = context.connected
        self._replicas = context.replicas
        self._routing = context.routing
        self._clocks = context.clocks
        self._turn = context.turn
        self._slice: Callable[[], Callable[[], bool]] = context.slice
        self._files = files

        self._look_ms = now_ms
        self._doubted: dict[str, None] = {}
        """The candidates for deletion that the previous scan collected and the next one checks."""
        self._all_ms = now_ms + LEFT_MS
        """When to scan all files. The first full scan covers replicas that left before this process started."""
        self._spared_ms = self._all_ms
        """Until this time, an unreferenced file may belong to the replica that left most recently."""
        self._looks: deque[Iterator[None]] = deque()
        """The scans in progress, as generators that yield after each step."""
        self._late: dict[ShardReplica, Hold] = {}
        """The replicas with an overdue hold that only a later entry can end."""

        self._files.store.recover(self._turn.batch)

    @property
    def busy(self) -> bool:
        """Whether there is work to do now."""
        files = self._files
        return bool(files.unread or self._looks or files.damaged or files.size_lost or files.store.has_orphans)

    @property
    def deadline_ms(self) -> float:
        """When the next scan is due."""
        waits = self._files.doubtful or self._doubted or self._files.holds or self._files.replica_left
        return min(self._look_ms if waits or self._postponed else math.inf, self._all_ms)

    def tick(self, now_ms: float) -> None:
        """Run the scans that are due, for one time slice."""
        expired = self._slice()
        while self._files.damaged:
            self._files.found_damaged(self._files.damaged.popitem()[0], self._turn.batch)

        if self._files.replica_left:
            self._files.replica_left = False
            self._spared_ms = now_ms + LEFT_MS
            self._all_ms = min(self._all_ms, self._spared_ms)

        if now_ms >= self._look_ms and not self._looks:
            self._look_ms = now_ms + LOOK_MS
            doubted = self._doubted
            self._doubted = self._files.doubtful
            self._files.doubtful = {}
            self._looks += [self._look_at_doubted(doubted), self._look_at_promises(self._clocks.wall_ms(now_ms))]
        if now_ms >= self._all_ms:
            spares = now_ms < self._spared_ms
            self._all_ms = self._spared_ms if spares else math.inf
            self._looks.append(self._look_at(self._files.store.hashes(), now_ms if spares else None))
            self._files.doubtful |= dict.fromkeys([*self._files.lacking, *self._files.away])  # or they are fetched endlessly
        if self._files.store.has_orphans and not self._looks:
            self._looks.append(self._erase_orphans())

        if self._files.size_lost and not self._files.unread:
            self._files.size_lost = False
            self._files.unread = dict.fromkeys(self._replicas)
        while self._files.unread:  # this must finish before anything is deleted
            self._read_names()
            if expired():
                return

        if self._looks:
            self._postpone_if_unsettled()
            expired = self._slice()  # the check visits every replica, and must not leave the scan one step per turn
        while self._looks:
            for _ in self._looks[0]:
                if expired():
                    return
            self._looks.popleft()

        late = self._late
        self._late = {}
        for replica, hold in late.items():
            if replica.leads:
                replica.proposer.propose_time(now_ms, self._clocks.time_of(replica, now_ms), self._turn)
            elif replica.leader_node in self._connected and _has_applied_all(replica):
                self._turn.send_now(replica.leader_node, HoldOverdue(replica.id, hold.until_ms))

    def on_overdue(self, node: NodeId, item: HoldOverdue, now_ms: float) -> None:
        """Append an entry that ends a follower's overdue hold. The follower repeats its request until one arrives."""
        replica = self._replicas.get(item.shard)
        if replica is None or not replica.leads or self._files.no_room:
            return
        time_ms = self._clocks.time_of(replica, now_ms)
        if time_ms >= item.until_ms:  # the follower's clock may be ahead
            replica.proposer.propose_time(now_ms, time_ms, self._turn)

    def _postpone_if_unsettled(self) -> None:
        """Postpone deletions if the disk has data that no running replica covers. Checked every turn, as a replica may stop."""
        self._postponed = self._has_unsettled()
        if self._postponed:
            self._files.judged = ""
            self._files.replica_left = True
            self._files.left_over.clear()

    def _erase_orphans(self) -> Iterator[None]:
        """Delete the chunks of files whose metadata was corrupt."""
        with suppress(StorageDamaged):  # the search is repeated after the next restart
            receipts = yield from self._files.store.find_orphans()
            self._files.store.erase_orphans(self._turn.batch, receipts)

    def _look_at_doubted(self, doubted: dict[str, None]) -> Iterator[None]:
        """Delete the candidates that are not needed, or keep them for a later scan if deletions are postponed."""
        yield from self._look_at(doubted)
        if self._postponed:
            self._files.doubtful |= doubted

    def _look_at(self, hashes: Iterable[str], sparing_ms: float | None = None) -> Iterator[None]:
        """Delete the files in `hashes` that are not needed.

        sparing_ms: the current time, if a file may be deleted only after an hour without a reference.
        """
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
        """Return whether a local checkpoint references a file, yielding after each replica."""
        for shard in list(self._replicas):
            replica = self._replicas.get(shard)
            if replica is not None and replica.stored.names_file(hash):
                if replica.stored.leaving is not None:  # split cleanup removes references without notification
                    self._files.doubtful[hash] = None
                return True
            yield
        return False

    def _look_at_promises(self, wall_ms: float) -> Iterator[None]:
        """Release expired holds, yielding after each one."""
        for hold in list(self._files.holds.values()):
            replica = self._replicas.get(self._routing.shard_of(hold.space, hold.key))
            if self._files.holds.get(hold.upload) is not hold:
                continue  # it was renewed in the meantime
            if self._is_over(hold, replica, wall_ms):
                self._release(hold, replica)
            elif replica is not None and wall_ms >= hold.until_ms:
                self._late[replica] = hold
            yield

    def _release(self, hold: Hold, replica: ShardReplica | None) -> None:
        """Release a hold, preserving the grace period of a file whose replica has left or leaves before the next scan."""
        if replica is None:  # its document may reference the file
            self._files.replica_left = True
        # A checkpoint reports the references that it drops, but split cleanup does not.
        stays = replica is None or (replica.stored.leaving is None and replica.stored.names_file(hold.hash))
        self._files.release(hold, self._turn.batch, doubted=not stays)

    def _is_over(self, hold: Hold, replica: ShardReplica | None, wall_ms: float) -> bool:
        if self._postponed and (replica is None or replica.health.failed):  # entries on disk may reference the file
            return False
        if replica is None:  # the replica has left this node, and other nodes have the same hold
            return wall_ms >= hold.until_ms + self._files.hold_ms
        return replica.applied_ms >= hold.until_ms

    def _read_names(self) -> None:
        """Read the next batch of a shard's file references, and mark the missing files as needed."""
        shard, after = next(iter(self._files.unread.items()))
        replica = self._replicas.get(shard)
        last = b""
        if replica is not None:
            with suppress(StorageDamaged):  # the index is rewritten with the checkpoints
                found, last = replica.stored.named_files(after or b"", ROWS_AT_ONCE)
                for hash, size in found.items():
                    self._files.need(hash, size)
                self._files.found_named(found)

        if last:
            self._files.unread[shard] = last
        else:
            del self._files.unread[shard]
            if not self._files.unread:
                self._files.unread = {}  # free the capacity from startup, when it held all shards


def _has_applied_all(replica: ShardReplica) -> bool:
    """Return whether a follower is caught up. If it is not, more entries would not end its holds."""
    return replica.health.may_propose and replica.applied == replica.raft.last_index
