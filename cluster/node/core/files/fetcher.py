"""Downloads the large files that this node should have but does not, from any peer that has them.

The cause does not matter: a client has just uploaded the file, the replica is new or was offline, the local copy is corrupt, or
a copied document references it. The receiver requests a window of chunks, stores them in order, and verifies the hash at the
end. The sender therefore keeps no state, and a download that loses its sender continues with another.

Invariants
- Chunks from different senders form a file only if the hash of the whole matches.
- The downloads from one sender share WINDOW_BYTES_MAX.
"""

from __future__ import annotations

import hashlib
import math
from itertools import chain, islice
from typing import Final

from cluster.errors import StorageDamaged
from cluster.foundation.window import WINDOW_BYTES_MAX, Window
from cluster.ids import NodeId
from cluster.node.core.bulk_links import Wait
from cluster.node.core.context import CoreContext
from cluster.node.core.snapshot.rate_limit import TokenBucket
from cluster.shard.files.state import Files
from cluster.shard.messages.files import Hold, HoldReply, PartReply, PartRequest
from cluster.shard.storage.files import PART_BYTES, StoredFile, part_bytes, part_count

AT_ONCE_MAX: Final = 4
ANSWER_MS: Final = 2_000.0
"""The timeout for a chunk on a fast network. A node that times out is not asked for the file again until all others were."""
BEGUN_MAX: Final = 256
"""The maximum number of downloads that one turn tries to start. This matters when no peer has the files."""
PAUSE_MS: Final = 10_000.0
"""The pause between two rounds of requests for a file that no peer has."""


class _Download:
    """The state of one large file's download from peers.

    number: the next chunk to store.
    window: the outstanding requests, which are for the chunks from `number` onward.
    charged: the number of chunks that the rate limit has been charged for.
    source: the node that was asked last.
    refused: the nodes that do not have the file or did not respond.
    lacking: the nodes in `refused` that reported that they do not have the file.
    archived: whether a sender reported that the file is in the archive.
    wait: the wait for the next chunk, or None if no request is outstanding.
    due_ms: when a request that the rate limit delays may be sent, or infinity if there is none.
    is_cut: whether the connection to the source was lost with outstanding requests.
    """

    __slots__ = (
        "archived",
        "charged",
        "due_ms",
        "is_cut",
        "lacking",
        "number",
        "receipt",
        "refused",
        "sha",
        "size",
        "source",
        "wait",
        "window",
    )

    def __init__(self, size: int, receipt: bytes) -> None:
        self.size = size
        self.receipt = receipt
        self.number = 0
        self.window = Window()
        self.charged = 0
        self.archived = False
        self.sha = hashlib.sha256()
        self.source: NodeId | None = None
        self.refused: set[NodeId] = set()
        self.lacking: set[NodeId] = set()
        self.wait: Wait | None = None
        self.due_ms = math.inf
        self.is_cut = False

    @property
    def timeout_ms(self) -> float:
        """When to give up on the source, unless the next chunk arrives."""
        if self.wait is None:
            return math.inf
        if self.is_cut:
            return -math.inf
        return self.wait.ends_ms(ANSWER_MS)

    def switch_to(self, source: NodeId | None) -> None:
        """Abandon the outstanding requests, and continue with another source."""
        self.source = source
        self.window.restart()
        self.wait = None
        self.is_cut = False


class FileFetcher:
    """Downloads the large files that this node is missing, verifies their hashes, and serves chunks to peers."""

    def __init__(self, context: CoreContext, files: Files, bytes_per_second: int, now_ms: float) -> None:
        self._node = context.node
        self._connected = context.connected
        self._liveness = context.liveness
        self._links = context.bulk_links
        self._peers = context.peers
        self._turn = context.turn
        self._files = files
        self._open: dict[str, _Download] = {}
        self._paused: dict[str, float] = {}
        """Files that no peer had, each with its retry time."""
        self._promised: dict[str, list[tuple[NodeId, Hold]]] = {}
        """The leaders that are waiting for this node to store each file. These downloads go first and are not rate-limited."""
        self._rate = TokenBucket(bytes_per_second, 2 * PART_BYTES, now_ms)

    @property
    def deadline_ms(self) -> float:
        """When `tick` next has work without new input. A time in the past means now."""
        if self._files.no_room or not (self._files.lacking or self._open or self._paused):
            return math.inf
        if len(self._open) < AT_ONCE_MAX and any(
            hash not in self._open and hash not in self._paused for hash in self._files.lacking
        ):
            return -math.inf
        waiting = [min(receipt.due_ms, receipt.timeout_ms) for receipt in self._open.values()]
        return min([*waiting, *self._paused.values()], default=math.inf)

    def fetch(self, hold: Hold, node: NodeId) -> None:
        """Download an uploaded file for which the leader on `node` is waiting."""
        waiting = self._promised.setdefault(hold.hash, [])
        if (node, hold) not in waiting:
            waiting.append((node, hold))
        self._paused.pop(hold.hash, None)
        self._files.lacking[hold.hash] = hold.size

    def ask_anew(self, hold: Hold) -> None:
        """Retry a held file immediately, discarding earlier negative replies.

        After a restart, this starts the first attempt.
        """
        self._files.lacked_by.pop(hold.hash, None)
        self._paused.pop(hold.hash, None)
        if hold.hash in self._open:
            self._open[hold.hash].refused.clear()
            self._open[hold.hash].lacking.clear()
        self._files.need(hold.hash, hold.size)

    def tick(self, now_ms: float) -> None:
        """Start downloads of missing files, and switch to another source after a timeout."""
        for hash in [hash for hash, due_ms in self._paused.items() if now_ms >= due_ms]:
            del self._paused[hash]
            if hash in self._files.away and not self._connected.issubset(self._files.lacked_by.get(hash, ())):
                self._files.lacking[hash] = self._files.away[hash]  # a peer that timed out may have it
        for hash in [hash for hash in self._promised if hash not in self._files.lacking]:
            del self._promised[hash]

        for hash, receipt in list(self._open.items()):
            if hash not in self._files.lacking:
                self._end(hash)
            elif now_ms >= receipt.timeout_ms:
                self._refuse(hash, receipt, now_ms)
            elif now_ms >= receipt.due_ms:
                self._ask(hash, receipt, now_ms)

        if self._files.no_room:
            return
        wanted = chain(self._promised, (hash for hash in self._files.lacking if hash not in self._promised))
        for hash in list(islice((hash for hash in wanted if hash not in self._open and hash not in self._paused), BEGUN_MAX)):
            if len(self._open) >= AT_ONCE_MAX:
                break
            self._begin(hash, now_ms)

    def _begin(self, hash: str, now_ms: float) -> None:
        receipt = _Download(self._files.lacking[hash], self._files.new_receipt())
        if self._next_source(hash, receipt) is None:
            self._pause(hash, receipt, now_ms)
            return
        self._open[hash] = receipt
        self._files.store.begin(self._turn.batch, receipt.receipt)
        self._ask(hash, receipt, now_ms)

    def _pause(self, hash: str, receipt: _Download, now_ms: float) -> None:
        """Back off because no reachable node has the file. A leader that still needs it triggers an earlier retry."""
        self._paused[hash] = now_ms + PAUSE_MS
        self._files.lacked_by[hash] = receipt.lacking | {self._node}
        awaited = self._promised.pop(hash, None)
        if not awaited and (receipt.lacking or not self._peers):
            self._files.found_nowhere(hash, certain=receipt.lacking.issuperset(self._peers))

    def _ask(self, hash: str, receipt: _Download, now_ms: float) -> None:
        """Request the next chunks, as far as the window and the rate limit allow."""
        if receipt.source is None or receipt.source not in self._connected:
            receipt.switch_to(self._next_source(hash, receipt))
        if receipt.source is None:
            self._end(hash)
            self._pause(hash, receipt, now_ms)
            return

        window = receipt.window
        share = WINDOW_BYTES_MAX // sum(other.source == receipt.source for other in self._open.values())
        receipt.due_ms = math.inf
        for number in range(receipt.number + len(window), part_count(receipt.size)):
            if not window.has_room(share):
                break
            ready_ms = self._charge(hash, receipt, number, now_ms)
            if ready_ms > now_ms:
                receipt.due_ms = ready_ms
                break
            window.note_sent(PART_BYTES, now_ms)
            self._turn.send_now(receipt.source, PartRequest(hash, number))
        if window and receipt.wait is None:
            receipt.wait = self._links.of(receipt.source).expect(PART_BYTES, now_ms)

    def _charge(self, hash: str, receipt: _Download, number: int, now_ms: float) -> float:
        """Charge the rate limit for the chunks before `number`, and return when that one may be requested.

        Only a source that has the file causes a charge, so the search for a file is never delayed.
        """
        if number > receipt.charged:
            self._rate.charge((number - receipt.charged) * PART_BYTES, now_ms)
            receipt.charged = number
        if hash in self._promised or not number:
            return now_ms
        return self._rate.ready_at_ms(now_ms)

    def _next_source(self, hash: str, receipt: _Download) -> NodeId | None:
        """Choose the next node to ask for a file.

        Waiting leaders come first, then other peers in an order that depends on the hash. Unresponsive peers come last.
        """
        left = self._connected - receipt.refused
        left = self._liveness.reachable(left) or left
        leaders = [node for node, _ in self._promised.get(hash, ()) if node in left]
        if leaders:
            return leaders[0]
        others = sorted(left)
        return others[int(hash[:8], 16) % len(others)] if others else None

    def _refuse(self, hash: str, receipt: _Download, now_ms: float) -> None:
        """Switch to another source, because the current one timed out or does not have the file."""
        if receipt.source is not None:
            receipt.refused.add(receipt.source)
            receipt.switch_to(None)
        self._ask(hash, receipt, now_ms)

    def _end(self, hash: str) -> None:
        self._files.store.give_up(self._turn.batch, self._open.pop(hash).receipt)

    def on_part(self, node: NodeId, item: PartReply, now_ms: float) -> None:
        """Store a received chunk and request more."""
        receipt = self._open.get(item.hash)
        if receipt is None or node != receipt.source or item.number != receipt.number or not receipt.window:
            return
        if item.hash not in self._files.lacking:  # it was uploaded directly since the last turn
            self._end(item.hash)
            return

        if not item.size:
            receipt.lacking.add(node)
        if item.size != receipt.size or len(item.data) != part_bytes(receipt.size, receipt.number):
            self._refuse(item.hash, receipt, now_ms)
            return

        receipt.sha.update(item.data)
        self._files.store.put_part(self._turn.batch, receipt.receipt, receipt.number, item.data)
        receipt.number += 1
        receipt.archived |= item.archived
        receipt.window.note_delivered(self._links.of(node).round_trip_ms, now_ms)
        receipt.wait = None

        if receipt.number < part_count(receipt.size):
            self._ask(item.hash, receipt, now_ms)
        elif receipt.sha.hexdigest() == item.hash:
            self._complete(item.hash, receipt)
        else:  # one of the senders has a corrupt copy
            self._end(item.hash)
            self._paused[item.hash] = now_ms + ANSWER_MS

    def _complete(self, hash: str, receipt: _Download) -> None:
        del self._open[hash]
        self._files.complete(hash, StoredFile(receipt.receipt, receipt.size, receipt.archived), self._turn.batch)
        for node, hold in self._promised.pop(hash, ()):
            self._turn.send_after_sync(node, HoldReply(hold.space, hold.key, hold.upload, hold))

    def on_request(self, node: NodeId, item: PartRequest, now_ms: float) -> None:
        """Send a chunk to a peer. If the local copy is corrupt, it is fetched again, and the peer tries another node."""
        files = self._files
        reply = PartReply(item.hash, item.number, 0, b"")
        try:
            file = files.store.find(item.hash)
            if file is not None and item.number < part_count(file.size):
                reply = PartReply(item.hash, item.number, file.size, files.store.part(file, item.number), file.archived)
        except StorageDamaged:
            files.found_damaged(item.hash, self._turn.batch)
        self._turn.send_bulk(node, reply)

    def on_disconnect(self, node: NodeId, now_ms: float) -> None:
        """Expire the requests that are outstanding to a disconnected node, so that they are retried."""
        for receipt in self._open.values():
            if receipt.source == node and receipt.window:
                receipt.is_cut = True
