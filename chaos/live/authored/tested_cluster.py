"""The interface between a live run and the cluster under test, which is either temporary or already running."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any, Protocol

from chaos.live.authored.impact import ActiveFault

ConnectOptions = tuple[Sequence[str], Mapping[str, Any]]
"""Gateway addresses and credentials, as arguments for `connect`."""


class TestedCluster(Protocol):
    """The interface through which a live run queries a cluster and injects faults. Nodes are identified by name."""

    overlaps: bool
    """Whether a fault may begin before the cluster has recovered from the previous one."""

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

    async def fail(self, on: Mapping[int, ActiveFault]) -> Collection[int]:
        """Bring the cluster into the state that the active faults require. `on` maps a fault's index to the fault.

        Returns the indexes of the new faults that no node or connection received.
        """
        ...
