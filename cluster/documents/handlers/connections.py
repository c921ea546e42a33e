"""A document's set of open connections, which backs `@on.connect` and `@on.disconnect`.

The set is stored in a hidden state field and journaled like any other field, so the digest chain, snapshots, replay and
upgrades include it. Document code cannot access the field, and views never show it. The set makes connects and disconnects
idempotent: connecting a known connection or disconnecting an unknown one has no effect, however often leaders propose it.

Invariant: a connection is in the state if and only if its connect handler succeeded and its disconnect handler has not run.
Classes without these handlers do not have the field.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final

from cluster.documents import canonical_json
from cluster.documents.meter import METER, charge
from cluster.documents.runtime import CONNECT_CHANNEL, Settings
from cluster.documents.state import Dict, FieldSpec, Record, StateRoot, field_spec
from cluster.errors import ConnectionUnchanged
from cluster.ids import Principal

if TYPE_CHECKING:
    from cluster.documents.api.document import Document
    from cluster.documents.handlers.context import Command

CONNECTIONS_FIELD: Final = "-connections"
"""This is not a valid attribute name, so document code can neither declare nor access it."""


def connection_fields() -> dict[str, FieldSpec]:
    """The hidden field of classes with connection handlers, which maps connection names to principals."""
    return {CONNECTIONS_FIELD: field_spec(CONNECTIONS_FIELD, dict[str, Principal], owner=Record)}


# The default for a handler that a class does not define. Its docstring appears in the clients of a class without a constructor.
def do_nothing(document: Document, ctx: Command) -> None:
    """Create the document."""


class DocumentConnections(Mapping[str, Principal]):
    """The open connections of one document, as a mapping from connection name to principal. See runtime.Instance."""

    __slots__ = ("_root", "_settings")

    def __init__(self, root: StateRoot, settings: Settings) -> None:
        self._root = root
        self._settings = settings

    @property
    def _known(self) -> Dict[str, Principal]:
        known: Dict[str, Principal] = self._root.get(CONNECTIONS_FIELD)
        return known

    def __getitem__(self, connection: str) -> Principal:
        return self._known[connection]

    def __iter__(self) -> Iterator[str]:
        return iter(self._known)

    def __len__(self) -> int:
        return len(self._known)

    def expect(self, channel: str, payload: bytes, sender: Principal) -> str:
        """Return the connection that a connect or disconnect command refers to.

        Raises ConnectionUnchanged for a connect of a known connection, and for a disconnect of one that is unknown or belongs
        to another principal.
        """
        connection = str(canonical_json.decode(payload).get("connection"))
        owner = self._known.get(connection)
        if channel == CONNECT_CHANNEL:
            if owner is not None:
                raise ConnectionUnchanged(f"{connection} is already connected")
        elif owner != sender:
            raise ConnectionUnchanged(f"{connection} is not an open connection of {sender}")
        return connection

    def come(self, connection: str, who: Principal) -> None:
        """Add a connection. Exhausts the budget `connections` when there are too many."""
        charge(4)
        known = self._known
        if len(known) >= self._settings.connections_max:
            METER.exhaust("connections")
        known[connection] = who

    def go(self, connection: str) -> None:
        """Remove a connection."""
        charge(4)
        del self._known[connection]


def connection_payload(connection: str) -> bytes:
    """Encode the payload of a connect or disconnect command."""
    return canonical_json.encode({"connection": connection})


def connection_of(payload: bytes) -> str:
    """Return the connection name in the payload of a connect or disconnect command."""
    decoded: dict[str, Any] = canonical_json.decode(payload)
    return str(decoded["connection"])
