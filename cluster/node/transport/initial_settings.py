"""The settings that nodes compare in a handshake, because they determine a cluster's first shard map."""

from __future__ import annotations

import msgspec


class InitialSettings(msgspec.Struct, frozen=True, array_like=True):
    """The values with which a node's cluster was created, for the settings on which nodes must agree.

    values: the value of each setting as text, by name.
    enforced: whether the node rejects peers with other values. It does not if a release before 0.8 created its data directory,
        because such a cluster may already have differences, and has to keep running until its data is saved.
    """

    values: dict[str, str]
    enforced: bool

    def describe_differences(self, own_node: str, other: InitialSettings | None, other_node: str) -> str:
        """Name each setting that differs, with both values. Returns an empty string if none is known to differ."""
        theirs = other.values if other is not None else {}
        return "; ".join(
            f"{name} is {value} on {own_node}, but {repr(theirs[name])[1:-1]} on {other_node}"  # escapes untrusted input
            for name, value in self.values.items()
            if theirs.get(name, value) != value
        )

    def excludes(self, other: InitialSettings | None) -> bool:
        """Whether two nodes with these settings must reject each other. The relation is symmetric."""
        if other is None or not (self.enforced or other.enforced):
            return False
        return any(other.values.get(name, value) != value for name, value in self.values.items())
