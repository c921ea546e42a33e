"""Presence: ephemeral values that the connections to a document share. They appear in views but are not logged.

A value belongs to one connection, which is named `principal#tag` (`connection_name`). Each viewer holds a revision, and all
viewers at the same revision share the patch to the latest one. A viewer that opens a watch or falls too far behind receives all
values.

Invariant: the number of values and their total size are bounded. A viewer's values are correct after every delta.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Final, NamedTuple

import msgspec

from cluster.documents.runtime import Presence
from cluster.errors import ClusterError, Overloaded
from cluster.foundation.payloads import Payload, Relayed
from cluster.ids import Principal
from cluster.shard.messages.ready import StreamKey

PRESENT_MAX: Final = 1024
"""The maximum number of connections with a presence value in one document."""
TOTAL_BYTES_MAX: Final = 256 * 1024
"""The maximum total size of one document's presence values, all of which a new viewer receives in one message."""
GONE_MAX: Final = 256
"""The number of tombstones to retain. A viewer that is further behind receives all values."""

_TAG_BYTES: Final = 4


def connection_name(who: Principal, stream: StreamKey, watch: int, session: bytes = b"") -> str:
    """Return the name of a watch's connection, `principal#tag`. It is the same at every leader.

    session: the session of a client that resumes its watches. The name is then also the same at every gateway.
    """
    identity = b"%b\0%d" % (session, watch) if session else f"{stream[0]}\0{stream[1]}\0{watch}".encode()
    return f"{who}#{blake2b(identity, person=b'moot.presence', digest_size=_TAG_BYTES).hexdigest()}"


class _Value(NamedTuple):
    """The presence value of one connection, pre-encoded as a JSON object member and as a patch operation that adds it."""

    value: bytes
    member: bytes
    addition: bytes


class PresenceValues:
    """The presence values of all connections to one document.

    name: the name of the presence field.
    revision: a counter that increases with every change.
    """

    __slots__ = ("_bytes", "_changed", "_floor", "_gone", "_patches", "_values", "_whole", "name", "revision")

    def __init__(self, name: str) -> None:
        self.name = name
        self.revision = 0
        self._values: dict[str, _Value] = {}
        self._bytes = 0
        self._changed: dict[str, int] = {}
        """The revision at which each connection's value last changed, in revision order."""
        self._gone: dict[str, int] = {}
        """The revision at which each connection's value was removed, in revision order."""
        self._floor = 0
        self._whole = b""
        self._patches: dict[int, bytes] = {}

    def set(self, connection: str, value: bytes) -> None:
        """Set the value of a connection. Raises Overloaded."""
        known = self._values.get(connection)
        if known is not None and known.value == value:
            return

        if known is None and len(self._values) >= PRESENT_MAX:
            raise Overloaded(
                f"at most {PRESENT_MAX} connections to a document can have a presence value",
                retry_after_ms=1000,
                bound="present_max",
            )
        total = self._bytes + len(value) - (0 if known is None else len(known.value))
        if total > TOTAL_BYTES_MAX:
            raise Overloaded(
                f"the presence values of a document can total at most {TOTAL_BYTES_MAX} bytes",
                retry_after_ms=1000,
                bound="presence_total_bytes_max",
            )

        self._bytes = total
        self._begin_revision()
        self._gone.pop(connection, None)
        self._changed.pop(connection, None)
        self._changed[connection] = self.revision

        member = msgspec.json.encode(connection) + b":" + value
        addition = self._operation(b"add", connection) + b',"value":' + value + b"}"
        self._values[connection] = _Value(value, member, addition)

    def remove(self, connection: str) -> bool:
        """Remove the value of a connection. Returns whether there was one."""
        known = self._values.pop(connection, None)
        if known is None:
            return False
        self._bytes -= len(known.value)
        self._begin_revision()
        del self._changed[connection]
        self._gone[connection] = self.revision
        if len(self._gone) > GONE_MAX:
            self._floor = self._gone.pop(next(iter(self._gone)))
        return True

    def carry_over(self, presence: Presence) -> None:
        """Remove the values that the document's new code does not accept."""
        for connection, known in list(self._values.items()):
            try:
                fits = presence.presented(known.value) == known.value
            except ClusterError:
                fits = False
            if not fits:
                self.remove(connection)

    def whole(self) -> bytes:
        """All values, as a JSON object."""
        if not self._whole:
            self._whole = b"{" + b",".join([known.member for known in self._values.values()]) + b"}"
        return self._whole

    def replacement(self, whole: bytes) -> bytes:
        """Return a patch that replaces all of a viewer's presence values with `whole`."""
        return b'[{"op":"add","path":"/' + self.name.encode() + b'","value":' + whole + b"}]"

    def since(self, revision: int) -> bytes:
        """Return the patch for a viewer at this revision.

        The patch must apply even if an earlier one was lost. Each removal is therefore preceded by an addition, because
        `remove` fails on a missing member.
        """
        if revision < self._floor:
            return self.replacement(self.whole())
        patch = self._patches.get(revision)
        if patch is None:
            operations = [
                self._operation(b"add", connection) + b',"value":null},' + self._operation(b"remove", connection) + b"}"
                for connection in _after(revision, self._gone)
            ]
            operations += [self._values[connection].addition for connection in _after(revision, self._changed)]
            patch = self._patches[revision] = b"[" + b",".join(operations) + b"]"
        return patch

    def _operation(self, name: bytes, connection: str) -> bytes:
        """The beginning of a patch operation on the value of a connection."""
        return b'{"op":"' + name + b'","path":"/' + self.name.encode() + b"/" + _pointer(connection) + b'"'

    def _begin_revision(self) -> None:
        self.revision += 1
        self._whole = b""
        if self._patches:
            self._patches = {}


def _after(revision: int, changes: dict[str, int]) -> list[str]:
    """Return the connections that changed after a revision. `changes` is ordered, so older entries are not scanned."""
    found = []
    for connection, changed in reversed(changes.items()):
        if changed <= revision:
            break
        found.append(connection)
    found.reverse()
    return found


def _pointer(connection: str) -> bytes:
    """A name, escaped for a JSON pointer (RFC 6901) within a JSON string."""
    return msgspec.json.encode(connection.replace("~", "~0").replace("/", "~1"))[1:-1]


def join_patches(patch: Payload, more: bytes) -> Payload:
    if more == b"[]":
        return patch
    return Relayed(more if patch == b"[]" else patch[:-1] + b"," + more[1:])


def with_member(view: Payload, name: str, value: bytes) -> Relayed:
    """Insert a member at the start of a view, where it stays when a patch adds or reorders other members."""
    member = b"{" + msgspec.json.encode(name) + b":" + value
    return Relayed(member + (b"}" if view == b"{}" else b"," + view[1:]))
