"""What a run needs of the cluster in which it takes place. There are two: one of its own, and one that is there already."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from chaos.authored.live.links import Way
from chaos.authored.live.schedule import PlannedFault

Entrance = tuple[Sequence[str], Mapping[str, Any]]
"""The addresses of gateways, and what proves who comes, as `connect` takes them."""


@dataclass(frozen=True, slots=True)
class FaultOn:
    """A fault that is on. nodes: that are killed or paused. ways: between which nodes the network fails."""

    fault: PlannedFault
    nodes: frozenset[str]
    ways: frozenset[Way]


class TestedCluster(Protocol):
    """Its nodes go by their names."""

    @property
    def nodes(self) -> Sequence[str]:
        """All nodes."""
        ...

    @property
    def answering(self) -> Sequence[str]:
        """Those that are worth asking now."""
        ...

    async def ask(self, node: str, method: str, *, timeout_s: float = 2.0, **fields: Any) -> Any:
        """A call of AdminService to exactly this node. Raises ClusterError."""
        ...

    def entrance(self, who: str, first: int = 0) -> Entrance:
        """Where and how a principal gets in. first: the place of the node that it tries first."""
        ...

    async def deploy(self, space: str, bundle: bytes) -> None:
        """Deploy code, and wait until all nodes that answer know the space. Raises ClusterError."""
        ...

    async def healthy(self) -> None:
        """Wait until nothing fails any more. Raises NotReached."""
        ...

    async def ready_to_fail(self) -> None:
        """Wait until the next fault may begin. Raises NotReached."""
        ...

    async def fail(self, on: Mapping[int, FaultOn]) -> None:
        """Bring about the state that follows from the faults that are on, each by its number."""
        ...
