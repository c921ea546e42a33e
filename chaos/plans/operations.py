"""The operations that simulated clients perform, and the spaces whose documents some checkers must treat specially."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from cluster.foundation.session.operations import Consistency, Kind

OLD_CODE_SPACE: Final = "relic"
"""The space of `chaos.sim.old_code`."""
RANDOM_SPACE: Final = "drawn"
"""The space of `chaos.sim.random_documents`."""
WASM_SPACES: Final = ("remains", "remains_of_tables", "remains_of_programs")
"""The spaces of `chaos.sim.wasm_residue`."""


@dataclass(frozen=True, slots=True)
class ScheduledOperation:
    """One scheduled client operation in a simulated workload.

    kind: the kind of operation, including WATCH, UNWATCH and PRESENT.
    unary: whether it is a call with an idempotency key, outside the client's session.
    keyless: whether it is a unary call without an idempotency key. Its gateway retries it, unless it is an increment.
    """

    at_ms: float
    client: int
    kind: Kind
    space: str
    key: str
    channel: str = ""
    payload: bytes = b""
    consistency: Consistency = Consistency.LINEARIZABLE
    unary: bool = False
    keyless: bool = False

    @property
    def writes(self) -> bool:
        return self.kind in (Kind.SEND, Kind.CREATE, Kind.DELETE)

    def __str__(self) -> str:
        how = "unary " if self.unary else ""
        what = f"{self.channel} {self.payload.decode()}" if self.payload or self.channel else ""
        return f"{self.at_ms:7.0f} c{self.client} {how}{self.kind.name.lower()} {self.space}/{self.key} {what}".rstrip()
