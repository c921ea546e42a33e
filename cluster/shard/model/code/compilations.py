"""Tracks which nodes have compiled which code, as far as this node knows.

A leader upgrades documents only when a quorum of the shard's voters can run the new code. Otherwise the entry would commit and
stall apply on the nodes without the code, and the shard would stop if its leader failed.

WebAssembly code counts only on nodes that use the same engine as this one, because another engine may end a command at a
different step.

Invariant: a node is listed only if it has reported the code since its connection last broke. This affects when an upgrade is
proposed, never what the upgrade does.
"""

from __future__ import annotations

from collections.abc import Iterable

from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import NodeId


class Compilations:
    """One node's view of which nodes have compiled which bundles.

    own: the bundles that this node has compiled.
    engines: the engine that runs each of those bundles on this node. Bundles that run as Python are not listed.
    wanted: the bundles that a leader on this node is waiting for.
    arriving: the bundles that were deployed while this process ran, each with the nodes whose report cannot have been missed.
    Nodes report these bundles unasked, so a silent one is still compiling. Of any other bundle, it may not have been asked.
    revision: incremented by every change that may allow a document to be upgraded.
    """

    __slots__ = ("_heard", "_ignored", "_lacked", "arriving", "engines", "own", "revision", "wanted")

    def __init__(self) -> None:
        self._heard: dict[bytes, dict[NodeId, str]] = {}
        """The engine that each node uses, by code hash and node."""
        self._ignored: dict[bytes, set[NodeId]] = {}
        """The nodes that may have reported each arriving bundle before this node knew of it."""
        self._lacked: dict[bytes, set[NodeId]] = {}
        """The nodes that were known not to have compiled each bundle whenever one of its reports was discarded."""
        self.own: set[bytes] = set()
        self.engines: dict[bytes, str] = {}
        self.wanted: dict[bytes, None] = {}
        self.arriving: dict[bytes, set[NodeId]] = {}
        self.revision = 1

    def note_deployed(self, code_hash: bytes, connected: set[NodeId], ignored: set[NodeId]) -> None:
        """Record that a bundle is arriving. `ignored` are the nodes that have recently reported unknown code."""
        if code_hash not in self.arriving:
            self.arriving[code_hash] = connected - ignored
            self._ignored[code_hash] = ignored

    def note_compiled(self, node: NodeId, code_hash: bytes, engine: str = "") -> bool:
        """Record that a node has compiled this code. Return whether that was unknown before."""
        nodes = self._heard.setdefault(code_hash, {})
        if nodes.get(node) == engine:
            return False
        nodes[node] = engine
        self.revision += 1
        return True

    def forget_node(self, node: NodeId) -> None:
        """Forget a node whose connection broke, because it may return with a different disk."""
        for code_hash, nodes in self._heard.items():
            if node in nodes:
                lacking = self.arriving.get(code_hash, set()) - nodes.keys()
                self._lacked[code_hash] = lacking & self._lacked.get(code_hash, lacking)
                del nodes[node]
        for audible in self.arriving.values():
            audible.discard(node)

    def note_connected(self, node: NodeId) -> None:
        """Rely on a node's reports again, because it repeats them on a new connection.

        An ignored report is the exception: it may have been that repetition, because each direction connects separately.
        """
        for code_hash, audible in self.arriving.items():
            if node not in self._ignored.get(code_hash, ()):
                audible.add(node)

    def voters_changed(self) -> bool:
        """Handle a change of a shard's voters. Return whether documents are waiting for code, which the new voters may already
        have.
        """
        if self.wanted:
            self.revision += 1
        return bool(self.wanted)

    def keep(self, codes: Iterable[bytes]) -> None:
        """Forget all code except `codes`."""
        kept = set(codes)
        self._heard = {code: nodes for code, nodes in self._heard.items() if code in kept}
        self._ignored = {code: nodes for code, nodes in self._ignored.items() if code in kept}
        self._lacked = {code: nodes for code, nodes in self._lacked.items() if code in kept}
        self.wanted = {code: None for code in self.wanted if code in kept}
        self.own &= kept
        self.arriving = {code: nodes for code, nodes in self.arriving.items() if code in kept}
        self.engines = {code: engine for code, engine in self.engines.items() if code in kept}
        self.revision += 1

    def has(self, node: NodeId, code_hash: bytes) -> bool:
        """Whether a node has reported that it has compiled this code, with the same engine as this node."""
        return self._heard.get(code_hash, NO_ENTRIES).get(node) == self.engines.get(code_hash, "")

    def may_have_had(self, node: NodeId, code_hash: bytes) -> bool:
        """Whether a node may have had this code when a report was discarded. If a quorum did, upgrades may have begun."""
        return code_hash in self._lacked and node not in self._lacked[code_hash]

    def want(self, code_hash: bytes) -> None:
        """Record that a leader on this node needs to know which nodes have this code."""
        self.wanted[code_hash] = None
