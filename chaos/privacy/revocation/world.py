"""One run of a revocation test: a staff list, and the documents that take their access from it."""

from __future__ import annotations

from datetime import timedelta
from types import ModuleType
from typing import Final

import msgspec

from chaos.checkers.violation import Violation
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.simulate import Settings, Simulation, simulate

OWNER: Final = "ann@owners"
"""The principal that sets up the documents, and passes the gate without being on the staff list."""
DISMISSED: Final = "bob@acme"
SUCCESSOR: Final = "caroline@acme"
"""Longer than `DISMISSED`, so that the new staff list does not fit into a full document."""
KEYS: Final = ("control", "first", "second")
STATE_BYTES_MAX: Final = 2048
DENIALS: Final = (
    "PERMISSION_DENIED",
    "HANDLER_REFUSED",
    "UNAVAILABLE",
    "DOCUMENT_FROZEN",
    "DOCUMENT_SUSPENDED",
    "BALANCE_EXHAUSTED",
)
"""The errors with which a request may fail closed."""
PATIENCE_S: Final = 60
"""The simulated time for which a request may wait for the source."""


class World:
    """A simulated node with a staff list, which initially names `DISMISSED`, and one linking document for each of `KEYS`.

    code: the module of a guard's classes.
    """

    def __init__(self, code: ModuleType, seed: int) -> None:
        self.code = code
        self.staff = simulate(code.Staff, by=OWNER, seed=seed, settings=Settings(state_bytes_max=STATE_BYTES_MAX))
        self.appoint(DISMISSED)
        self.subjects = [self.staff.beside(code.Subject, by=OWNER, key=key) for key in KEYS]

    def appoint(self, who: str) -> None:
        """Replace the staff list with one person and the documents that read on that person's behalf."""
        readers = [f"document:readers/{reader_key(key, who)}@moot" for key in KEYS]
        self.staff.visitor(OWNER).send("appoint", {"people": [who, *readers]})

    def add_reader(self, subject: Simulation, who: str) -> Simulation:
        """Create a document that links to a subject's export on a person's behalf."""
        return subject.beside(self.code.Reader, by=OWNER, key=reader_key(subject.key, who), subject=subject.key)


def reader_key(key: str, who: str) -> str:
    """Return the key of the document that reads the subject `key` on a person's behalf."""
    return f"{key}-{who.partition('@')[0]}"


def secret_of(subject: Simulation) -> str:
    """Return the value that a subject guards."""
    return f"the secret of {subject.key}"


def request(target: Simulation, who: str, kind: Kind, channel: str = "", payload: object = None) -> Reply:
    """Send one operation and wait for its reply. A client library would retry, which hides the outcome of the first use."""
    node, replies = target.node, list[Reply | Delta]()
    key = "" if kind is Kind.QUERY else target.key
    body = payload if isinstance(payload, bytes) else msgspec.json.encode(payload or {})
    stream = node.open_stream(replies.extend)
    node.submit(stream, [Operation(1, kind, target.space, key, who, channel, body, node.random.randbytes(16))], [])
    target.settle()
    for _ in range(PATIENCE_S):
        if not replies:
            target.advance(timedelta(seconds=1))
    node.close_stream(stream)
    if not replies:
        raise Violation("availability", f"a {kind.name.lower()} of {who} got no response within {PATIENCE_S} s")
    assert isinstance(replies[0], Reply)
    return replies[0]
