"""Addresses that nodes have told themselves and that are not registered yet.

Invariant: an address counts only until the registry has a newer one for that node, or the node is reached at the registered
one. It may never be registered: the node may have started with a wrong address while nothing could be decided.
"""

from __future__ import annotations

from dataclasses import dataclass

from cluster.ids import NodeId
from cluster.shardmap.nodes import RegisteredNode

PeerAddress = tuple[str, int]


@dataclass(slots=True)
class _Told:
    """registered: the address that the registry had when the node told the `new` one. dialled: one of the two. failed: the node
    was not reached there at the last look.
    """

    registered: PeerAddress
    new: PeerAddress
    dialled: PeerAddress
    failed: bool = False


class Relocated:
    """The nodes whose registered address is out of date."""

    def __init__(self) -> None:
        self._told: dict[NodeId, _Told] = {}

    def learn(self, registered: RegisteredNode, told: RegisteredNode) -> bool:
        """A node told its address. Returns whether that is news."""
        before = self.address_of(registered)
        after = told.host, told.peer_port
        self._told[told.node] = _Told((registered.host, registered.peer_port), after, after)
        return after != before

    def address_of(self, registered: RegisteredNode) -> PeerAddress:
        """Where to dial a node."""
        address = registered.host, registered.peer_port
        told = self._told.get(registered.node)
        if told is None or told.registered != address:  # it was registered again since
            self._told.pop(registered.node, None)
            return address
        return told.dialled

    def look(self, node: NodeId, *, reached: bool) -> None:
        """Note whether a node is reached. If it is not at two looks in a row, it is dialled at its other address."""
        told = self._told.get(node)
        if told is None:
            return
        if reached and told.dialled == told.registered:
            del self._told[node]
        elif not reached and told.failed:
            told.dialled = told.registered if told.dialled == told.new else told.new
            told.failed = False
        else:
            told.failed = not reached

    @property
    def addresses(self) -> list[PeerAddress]:
        """The new addresses."""
        return [told.new for told in self._told.values()]
