"""Keeps track of which nodes have compiled which code. A shard's leader upgrades documents only to code that a quorum of its
voters can run.

A node compiles new code as soon as it learns of the deployment, and tells its peers. If this message is lost, or came before a
restart, the leader asks when it needs the answer. Nothing is sent while there are no deployments.

Code may have to be analysed first, elsewhere (see analyses.py). Then all this is done when that is over.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from cluster.core.context import CoreContext
from cluster.errors import ApplyHalted, CodeMissing, StorageDamaged
from cluster.ids import NodeId
from cluster.shard.messages.ready import CompiledItem, CompileRequest
from cluster.shard.model.deployments import Space

_NEVER = float("inf")

ASK_AGAIN_MS = 1_000.0
"""Peers are asked again if they have not answered after this time."""


class CompilationExchange:
    """Compiles new code on this node, and keeps track of what its peers have compiled."""

    def __init__(self, context: CoreContext) -> None:
        self._node = context.node
        self._peers = context.peers
        self._connected = context.connected
        self._replicas = context.replicas
        self._metadata = context.metadata
        self._programs = context.programs
        self._compilations = context.programs.compilations
        self._schedule = context.schedule
        self._turn = context.turn
        self._known = context.metadata.codes
        self._deployments = _deployments(context.metadata.current.spaces)
        self._new: list[bytes] = []
        self._unanalysed: set[bytes] = set()
        """Code that could not be compiled yet, and of which peers must hear."""
        self._asked: dict[bytes, float] = {}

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

    def decided(self) -> None:
        """The decisions changed: compile the new code in the next turn."""
        codes, spaces = self._metadata.codes, self._metadata.current.spaces
        deployments = _deployments(spaces)
        if deployments != self._deployments:
            # A rollback, or another space with the same code, brings nothing new. But after a restart it is not compiled.
            given = {space.code_hash for space in spaces if self._deployments.get(space.name) != space.deployments}
            new = (codes - self._known) | (given - self._compilations.own)
            self._new = sorted(new.union(self._new))  # not now: the bundle is written with this turn's batch
            self._known, self._deployments = codes, deployments
            self._unanalysed &= codes
        self._touch_watched()

    def _compile(self, code_hash: bytes) -> bool:
        """Compile code, unless that is done, and tell the peers. Returns whether this node can run it."""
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
        self._compilations.heard(self._node, code_hash, engine)
        if code_hash not in self._compilations.own:
            self._compilations.own.add(code_hash)
            for peer in sorted(self._connected):
                self._turn.send_now(peer, self._report(code_hash))
        return True

    def _report(self, code_hash: bytes) -> CompiledItem:
        return CompiledItem(code_hash, self._compilations.engines.get(code_hash, ""))

    def _compile_new(self, code_hash: bytes) -> None:
        """Compile code that was deployed. If that fails, it is tried again."""
        if not self._compile(code_hash) and code_hash not in self._unanalysed:
            self._compilations.want(code_hash)
        self._touch_watched()

    def analysed(self, code_hash: bytes) -> None:
        """Code can be compiled for which peers or documents wait. This is done at once: the loader keeps few analyses."""
        if code_hash in self._unanalysed:
            self._unanalysed.discard(code_hash)
            self._compile_new(code_hash)
        elif code_hash in self._metadata.codes:
            with suppress(CodeMissing, ApplyHalted, StorageDamaged):  # whoever waits is told when it comes back
                self._programs.get(code_hash)
        self.retry_apply()

    def retry_apply(self) -> None:
        """Code for which replicas may wait is here."""
        for replica in self._replicas.values():
            if replica.retry_apply():
                self._schedule.ready[replica.id] = None

    def tick(self, now_ms: float) -> None:
        """Compile new code, and ask peers about code that leaders on this node wait for."""
        if self._new:
            self._compile_new(self._new.pop(0))  # one in a turn, so that others are served in between
        if not self._compilations.wanted:
            return
        for code_hash in list(self._compilations.wanted):
            if now_ms - self._asked.get(code_hash, float("-inf")) < ASK_AGAIN_MS:
                continue
            revision = self._compilations.revision
            own = self._compile(code_hash)
            if self._compilations.revision != revision:
                self._touch_watched()
            unheard = [peer for peer in self._peers if not self._compilations.has(peer, code_hash)]
            if own and not unheard:
                self._settle(code_hash)
                continue
            self._asked[code_hash] = now_ms
            for peer in sorted(self._connected.intersection(unheard)):
                self._turn.send_now(peer, CompileRequest(code_hash))

    def _settle(self, code_hash: bytes) -> None:
        self._compilations.wanted.pop(code_hash, None)
        self._asked.pop(code_hash, None)

    def on_request(self, node: NodeId, item: CompileRequest, now_ms: float) -> None:
        """Answer a peer whose leader waits for this code. Code that no space uses is ignored."""
        if item.code_hash in self._metadata.codes and self._compile(item.code_hash):
            self._turn.send_now(node, self._report(item.code_hash))

    def on_compiled(self, node: NodeId, item: CompiledItem, now_ms: float) -> None:
        """A peer has compiled this code.

        If it was the last to learn of the deployment, it did not know the code yet when this node told it the same. So it is
        told again, and a leader there can upgrade documents at once.
        """
        if item.code_hash in self._metadata.codes and self._compilations.heard(node, item.code_hash, item.engine):
            if item.code_hash in self._compilations.own:
                self._turn.send_now(node, self._report(item.code_hash))
            self._touch_watched()

    def disconnected(self, node: NodeId) -> None:
        """A peer's process may have been replaced by one that has compiled nothing."""
        self._compilations.forget_node(node)

    def _touch_watched(self) -> None:
        """Upgrade documents that are watched. Others are upgraded when they are used next."""
        for shard in self._schedule.watched:
            replica = self._replicas[shard]
            if replica.leads and len(replica.fanout):
                replica.cache.touch_watched(replica.fanout.documents)
                self._schedule.ready[shard] = None


def _deployments(spaces: Iterable[Space]) -> dict[str, int]:
    """By the name of each space, a number that rises with each deployment and rollback."""
    return {space.name: space.deployments for space in spaces}
