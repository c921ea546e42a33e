"""Tracks new addresses that nodes have reported for themselves but that are not registered yet.

Invariant: a reported address is used only until the registry has a newer one for that node, or the node is reached at its
registered address. It may never be registered, because the node may have started with a wrong address while the system shard
had no leader.
"""

from __future__ import annotations

from dataclasses import dataclass

from cluster.ids import NodeId
from cluster.shard.map.nodes import RegisteredNode

PeerAddress = tuple[str, int]


@dataclass(slots=True)
class _ReportedAddress:
    """The new address (`new`) that a node has reported, and the state of the attempts to connect to that node.

    registered: the address in the registry when the node reported `new`.
    dialled: the address that is being tried, either `registered` or `new`.
    failed: whether the node was unreachable at `dialled` in the last check.
    """

    registered: PeerAddress
    new: PeerAddress
    dialled: PeerAddress
    failed: bool = False


class AddressOverrides:
    """A table of temporary address overrides for nodes whose registered address is out of date."""

    def __init__(self) -> None:
        self._reported: dict[NodeId, _ReportedAddress] = {}

    def learn(self, registered: RegisteredNode, reported: RegisteredNode) -> bool:
        """Record a node's reported address, and return whether the address to dial has changed."""
        before = self.address_of(registered)
        after = reported.host, reported.peer_port
        self._reported[reported.node] = _ReportedAddress((registered.host, registered.peer_port), after, after)
        return after != before

    def address_of(self, registered: RegisteredNode) -> PeerAddress:
        """Return the address at which to dial a node."""
        address = registered.host, registered.peer_port
        reported = self._reported.get(registered.node)
        if reported is None or reported.registered != address:  # the registry has changed since the report
            self._reported.pop(registered.node, None)
            return address
        return reported.dialled

    def look(self, node: NodeId, *, reached: bool) -> None:
        """Record whether a node is reachable. After two consecutive failures, switch to its other address."""
        reported = self._reported.get(node)
        if reported is None:
            return
        if reached and reported.dialled == reported.registered:
            del self._reported[node]
        elif not reached and reported.failed:
            reported.dialled = reported.registered if reported.dialled == reported.new else reported.new
            reported.failed = False
        else:
            reported.failed = not reached

    @property
    def addresses(self) -> list[PeerAddress]:
        """The reported addresses."""
        return [reported.new for reported in self._reported.values()]
