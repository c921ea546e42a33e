"""The creations of documents that a leader has proposed, and that are not applied yet."""

from __future__ import annotations

from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import Name


class Creations:
    """The creations in flight in one shard, which the commands that follow them into the log must take into account.

    code_hashes: the code of each document that is being created. Subsequent messages are validated against it.
    creators: the senders that triggered each creation on first use. Their subsequent messages need no further creation.
    deleting: the documents whose deletion is in flight too. Subsequent messages must not create them again.
    importing: the documents that are being imported. Subsequent messages must not overtake their overdue alarms.
    """

    __slots__ = ("code_hashes", "creators", "deleting", "importing")

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Forget all creations."""
        self.code_hashes: dict[Name, bytes] = NO_ENTRIES
        self.creators: dict[Name, set[str]] = NO_ENTRIES
        self.deleting: dict[Name, None] = NO_ENTRIES
        self.importing: dict[Name, None] = NO_ENTRIES

    def add(self, name: Name, code_hash: bytes) -> None:
        """Track a creation. If several are in flight, the first one wins."""
        self.code_hashes = self.code_hashes or {}
        self.code_hashes.setdefault(name, code_hash)

    def note_creator(self, name: Name, principal: str) -> None:
        self.creators = self.creators or {}
        self.creators.setdefault(name, set()).add(principal)

    def note_deletion(self, name: Name) -> None:
        self.deleting = self.deleting or {}
        self.deleting[name] = None

    def note_import(self, name: Name) -> None:
        self.importing = self.importing or {}
        self.importing[name] = None

    def forget(self, name: Name) -> None:
        """Stop tracking a creation that was applied or rejected."""
        self.code_hashes.pop(name, None)
        self.creators.pop(name, None)
        self.deleting.pop(name, None)
        self.importing.pop(name, None)
