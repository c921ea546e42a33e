"""The interface between a live run and the cluster under test, which is either temporary or already running."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from chaos.live.authored.links import DirectedLink
from chaos.live.authored.schedule import PlannedFault

ConnectOptions = tuple[Sequence[str], Mapping[str, Any]]
"""Gateway addresses and credentials, as arguments for `connect`."""


@dataclass(frozen=True, slots=True)
class ActiveFault:
    """An active fault, with its target resolved to nodes or network links.

    nodes: the nodes that are killed or paused.
    ways: the directed links that are affected.
    """

    fault: PlannedFault
    nodes: frozenset[str]
    ways: frozenset[DirectedLink]


class TestedCluster(Protocol):
    """The interface through which a live run queries a cluster and injects faults. Nodes are identified by name."""

    @property
    def nodes(self) -> Sequence[str]:
        """The names of all nodes."""
        ...

    @property
    def answering(self) -> Sequence[str]:
        """The nodes that can currently be expected to respond."""
        ...

    async def ask(self, node: str, method: str, *, timeout_s: float = 2.0, **fields: Any) -> Any:
        """Call an AdminService method on this specific node. Raises ClusterError."""
        ...

    def entrance(self, who: str, first: int = 0) -> ConnectOptions:
        """Return the addresses and credentials for a principal. `first` is the index of the node to try first."""
        ...

    async def deploy(self, space: str, bundle: bytes) -> None:
        """Deploy code, and wait until all responsive nodes know the space. Raises ClusterError."""
        ...

    async def healthy(self) -> None:
        """Wait until the cluster is healthy. Raises NotReached."""
        ...

    async def ready_to_fail(self) -> None:
        """Wait until the next fault may begin. Raises NotReached."""
        ...

    async def fail(self, on: Mapping[int, ActiveFault]) -> None:
        """Bring the cluster into the state that the active faults require. `on` maps a fault's index to the fault."""
        ...
