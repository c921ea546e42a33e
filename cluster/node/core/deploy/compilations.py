"""Tracks which nodes have compiled which code. A leader upgrades documents only to code that a quorum of its voters can run.

A node compiles new code as soon as it learns of the deployment, and notifies its peers. If a leader missed that notification or
has restarted since, it asks when it needs to know. A node that starts also compiles the code of its indexed spaces, because a
first query would otherwise wait for the gateway's compilation and then for each leader's.

In a large cluster, a node notifies and asks only its neighbors: the peers with which it shares a Raft group.

If the code must first be analyzed in the background (see analyses.py), these steps follow when the analysis completes.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from cluster.errors import ApplyHalted, CodeMissing, StorageDamaged
from cluster.ids import NodeId, is_router
from cluster.node.core.context import CoreContext
from cluster.shard.messages.ready import CompiledItem, CompileRequest
from cluster.shard.model.code.deployments import Space

_NEVER = float("inf")

ASK_AGAIN_MS = 1_000.0
"""The retry interval for peers that have not confirmed a compilation."""
PRECOMPILED_MAX = 16
"""The number of indexed spaces whose code a starting node compiles. The others compile on their first use."""


class CompilationExchange:
    """A background task that compiles newly deployed code and tracks which peers have compiled it."""

    def __init__(self, context: CoreContext) -> None:
        self._node = context.node
        self._peers = context.peers
        self._connected = context.connected
        self._pacer = context.pacer
        self._replicas = context.replicas
        self._metadata = context.metadata
        self._programs = context.programs
        self._compilations = context.programs.compilations
        self._schedule = context.schedule
        self._turn = context.turn

        self._touched_revision = 0
        """The `Compilations.revision` at which the sources of links were last checked, which may load them."""
        self._known = context.metadata.codes
        self._deployments = _deployments(context.metadata.current.spaces)
        indexed = {name for replica in context.replicas.values() for name in replica.cache.indexer.progress}
        self._new = [space.code_hash for space in context.metadata.current.spaces if space.name in indexed][:PRECOMPILED_MAX]

        self._unanalysed: set[bytes] = set()
        """Code that is awaiting analysis, and that must be announced to peers once it is compiled."""
        self._asked: dict[bytes, float] = {}
        self._askers: dict[bytes, set[NodeId]] = {}
        """The peers that asked about code before this node could compile it."""
        self._ignored: set[NodeId] = set()
        """The peers that have reported unknown code since the last deployment. They may have learned of the next one first."""
        self._neighbors: set[NodeId] = set()
        """The connected neighbors in the latest heartbeat round."""

    @property
    def busy(self) -> bool:
        """Whether there is code to compile."""
        return bool(self._new)

    @property
    def deadline_ms(self) -> float:
        """When peers must be asked again."""
        if not self._compilations.wanted:
            return _NEVER
        return min(self._asked.get(code_hash, 0.0) for code_hash in self._compilations.wanted) + ASK_AGAIN_MS

    def schedule_new_code(self) -> None:
        """Handle a change of the cluster metadata by scheduling any new code for compilation in the next turn."""
        if is_router(self._node):
            return  # no leader waits for a router, which compiles code only when a query needs it

        codes = self._metadata.codes
        spaces = self._metadata.current.spaces
        deployments = _deployments(spaces)
        if deployments != self._deployments:
            # A rollback or a second space can deploy known code, which still needs compiling if the node has restarted.
            given = {space.code_hash for space in spaces if self._deployments.get(space.name) != space.deployments}
            new = (codes - self._known) | (given - self._compilations.own)
            self._new = sorted(new.union(self._new))  # deferred: the bundle is written with this turn's batch
            for code_hash in sorted(new):
                self._compilations.note_deployed(code_hash, {self._node, *self._connected}, self._ignored)
            self._ignored = set()
            self._known = codes
            self._deployments = deployments
            self._unanalysed &= codes
            self._askers = {code: nodes for code, nodes in self._askers.items() if code in codes}
        self.touch_watched()

    def _compile(self, code_hash: bytes) -> bool:
        """Compile code if necessary and notify the peers. Returns whether this node can run it."""
        try:
            engine = self._programs.get(code_hash).engine
        except CodeMissing:
            if code_hash not in self._programs.missing:
                self._unanalysed.add(code_hash)
            return False
        except (ApplyHalted, StorageDamaged):
            return False

        if engine:
            self._compilations.engines[code_hash] = engine
        self._compilations.note_compiled(self._node, code_hash, engine)
        if code_hash not in self._compilations.own:
            self._compilations.own.add(code_hash)
            interested = self._pacer.neighbors() | self._askers.pop(code_hash, set())
            peers = self._connected
            if self._pacer.enabled:
                peers = peers & interested
            for peer in sorted(peers):
                self._turn.send_now(peer, self._report(code_hash))
        return True

    def notify_new_neighbors(self) -> None:
        """Report all compiled code to new neighbors, so that moving a replica does not delay upgrades."""
        before = self._neighbors
        self._neighbors = self._pacer.neighbors() & self._connected
        for peer in sorted(self._neighbors - before):
            self._report_all(peer)

    def on_connected(self, node: NodeId) -> None:
        """Repeat the reports that a peer may have missed. In a large cluster, `notify_new_neighbors` does."""
        self._compilations.note_connected(node)
        if not self._pacer.enabled:
            self._report_all(node)

    def _report_all(self, peer: NodeId) -> None:
        for code_hash in sorted(self._compilations.own):
            self._turn.send_now(peer, self._report(code_hash))

    def ask(self, node: NodeId, code_hash: bytes) -> None:
        """Ask a peer to report when it has compiled some code."""
        self._turn.send_now(node, CompileRequest(code_hash))

    def _report(self, code_hash: bytes) -> CompiledItem:
        return CompiledItem(code_hash, self._compilations.engines.get(code_hash, ""))

    def _compile_new(self, code_hash: bytes) -> None:
        """Compile newly deployed code, and schedule a retry if that fails."""
        if not self._compile(code_hash) and code_hash not in self._unanalysed:
            self._compilations.want(code_hash)
        self.touch_watched()

    def compile_analysed(self, code_hash: bytes) -> None:
        """Compile code whose analysis has completed. This happens immediately, because the loader caches few analyses."""
        if code_hash in self._unanalysed:
            self._unanalysed.discard(code_hash)
            self._compile_new(code_hash)
        elif code_hash in self._metadata.codes:
            with suppress(CodeMissing, ApplyHalted, StorageDamaged):  # waiting callers get the error when they retry
                self._programs.get(code_hash)
        self.retry_apply()

    def retry_apply(self) -> None:
        """Resume the replicas that were waiting for code."""
        for replica in self._replicas.values():
            if replica.retry_apply():
                self._schedule.ready[replica.id] = None

    def tick(self, now_ms: float) -> None:
        """Compile new code, and ask peers about code that local leaders are waiting for."""
        if self._new:
            self._compile_new(self._new.pop(0))  # one per turn, so that other work is not delayed

        if not self._compilations.wanted:
            return
        for code_hash in list(self._compilations.wanted):
            if now_ms - self._asked.get(code_hash, float("-inf")) < ASK_AGAIN_MS:
                continue
            revision = self._compilations.revision
            own = self._compile(code_hash)
            if self._compilations.revision != revision:
                self.touch_watched()

            peers: Iterable[NodeId] = self._peers
            if self._pacer.enabled:
                peers = self._pacer.neighbors()
            unheard = [peer for peer in peers if not self._compilations.has(peer, code_hash)]
            if own and not unheard:
                self._settle(code_hash)
                continue
            self._asked[code_hash] = now_ms
            for peer in sorted(self._connected.intersection(unheard)):
                self.ask(peer, code_hash)

    def _settle(self, code_hash: bytes) -> None:
        self._compilations.wanted.pop(code_hash, None)
        self._asked.pop(code_hash, None)

    def on_request(self, node: NodeId, item: CompileRequest, now_ms: float) -> None:
        """Respond to a peer that is waiting for this code. Code that no space uses is ignored."""
        if item.code_hash not in self._metadata.codes:
            return
        if self._compile(item.code_hash):
            self._turn.send_now(node, self._report(item.code_hash))
        else:
            self._askers.setdefault(item.code_hash, set()).add(node)

    def on_compiled(self, node: NodeId, item: CompiledItem, now_ms: float) -> None:
        """Record that a peer has compiled some code.

        If the peer learned of the deployment last, it ignored this node's earlier notification. That notification is therefore
        repeated, so that leaders on the peer can upgrade documents immediately.
        """
        if item.code_hash not in self._metadata.codes:
            self._ignored.add(node)
        elif self._compilations.note_compiled(node, item.code_hash, item.engine):
            if item.code_hash in self._compilations.own:
                self._turn.send_now(node, self._report(item.code_hash))
            self.touch_watched()

    def forget_peer(self, node: NodeId) -> None:
        """Discard what a peer has compiled, because it may have restarted."""
        self._compilations.forget_node(node)
        self._neighbors.discard(node)

    def touch_watched(self) -> None:
        """Trigger the upgrade of watched and linked documents. Other documents are upgraded on their next use."""
        has_news = self._touched_revision != self._compilations.revision
        self._touched_revision = self._compilations.revision
        for shard in self._schedule.watched:
            replica = self._replicas[shard]
            if replica.leads and len(replica.fanout):
                replica.cache.touch_watched(replica.fanout.guarding)
                if has_news and replica.fanout.subscribers is not None:
                    replica.cache.touch_watched(replica.fanout.subscribers.outdated_sources())
                self._schedule.ready[shard] = None


def _deployments(spaces: Iterable[Space]) -> dict[str, int]:
    """Return each space's deployment counter, which increases with every deployment and rollback."""
    return {space.name: space.deployments for space in spaces}
