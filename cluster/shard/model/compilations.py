"""Which nodes have compiled which code, as far as this node knows.

A leader upgrades documents only when a quorum of the shard's voters could run the new code. Otherwise the entry would commit
and stall apply where the code is missing, and the shard would stop if its leader died.

Code in WebAssembly counts only where the same engine runs it as here: others may end a command at another step.

Invariant: a node is listed only if it reported the code since its connection last broke. This decides when an upgrade is
proposed, never what the upgrade does.
"""

from __future__ import annotations

from collections.abc import Iterable

from cluster.empty import NO_ENTRIES
from cluster.ids import NodeId


class Compilations:
    """own: code that this node compiled. engines: what runs it here, if that is not Python. wanted: code that a leader on this
    node waits for. revision: rises with every change that may allow an upgrade.
    """

    __slots__ = ("_heard", "engines", "own", "revision", "wanted")

    def __init__(self) -> None:
        self._heard: dict[bytes, dict[NodeId, str]] = {}
        """By code, and by node, the engine that runs it there."""
        self.own: set[bytes] = set()
        self.engines: dict[bytes, str] = {}
        self.wanted: dict[bytes, None] = {}
        self.revision = 1

    def heard(self, node: NodeId, code_hash: bytes, engine: str = "") -> bool:
        """Note that a node has compiled this code. Returns whether that is new."""
        nodes = self._heard.setdefault(code_hash, {})
        if nodes.get(node) == engine:
            return False
        nodes[node] = engine
        self.revision += 1
        return True

    def forget_node(self, node: NodeId) -> None:
        """The connection to a node broke. It may come back with another disk."""
        for nodes in self._heard.values():
            nodes.pop(node, None)

    def voters_changed(self) -> bool:
        """A shard has other voters. Returns whether documents wait for code: the new voters may have reported it long ago."""
        if self.wanted:
            self.revision += 1
        return bool(self.wanted)

    def keep(self, codes: Iterable[bytes]) -> None:
        """Forget all other code."""
        kept = set(codes)
        self._heard = {code: nodes for code, nodes in self._heard.items() if code in kept}
        self.wanted = {code: None for code in self.wanted if code in kept}
        self.own &= kept
        self.engines = {code: engine for code, engine in self.engines.items() if code in kept}
        self.revision += 1

    def has(self, node: NodeId, code_hash: bytes) -> bool:
        """Whether a node reported that it has compiled this code, and runs it as this node does."""
        return self._heard.get(code_hash, NO_ENTRIES).get(node) == self.engines.get(code_hash, "")

    def want(self, code_hash: bytes) -> None:
        """A leader on this node must know which nodes have this code."""
        self.wanted[code_hash] = None
