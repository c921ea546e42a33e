"""Changes access settings during faults: an operator revokes tokens and overrides an issuer's keys.

Nodes that have fetched the issuer's keys may submit them to the system document at any time, even late. `chaos.checkers.access`
checks the result.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

from chaos.checkers.access import AUTHORITY, GIVEN
from chaos.checkers.observer import Observer
from chaos.plans.faults import SAFETY_MS
from chaos.sim.clients import UnaryCall
from cluster.foundation.access import SigningKey
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import Principal

if TYPE_CHECKING:
    from collections.abc import Callable

    from chaos.sim.world import World

SHARE = 0.3
"""Share of seeds with access changes."""
ISSUER = "https://login.example"
USERS = tuple([f"u{number}@{AUTHORITY}" for number in range(4)])
FETCHES = 5
_OPERATOR = str(Principal("operator", "moot"))


class AccessChanges(Observer):
    """A simulated operator that revokes tokens and replaces an issuer's keys, in the seeds that enable it."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._source = world.streams.named("access")
        self.needed = self._source.random() < SHARE and world.scenario.authored is None
        self._waiting = 0

    def begin(self) -> None:
        self.world.after(self._source.uniform(50.0, SAFETY_MS / 4), "call", self._add)

    def unfinished(self) -> list[str]:
        """Changes that still await a response."""
        return [f"{self._waiting} access changes are pending"] if self._waiting else []

    def _add(self) -> None:
        self._add_issuer(_fetched(0), lambda: self._added(), fetched=True)

    def _added(self) -> None:
        checker = self.world.access
        for user in USERS:
            self._later("revoke_tokens", lambda user=user: checker.revoked(user), principal=user)  # type: ignore[misc]
        for number in range(1, FETCHES + 1):
            self._later("replace_keys", lambda: None, name=AUTHORITY, url=ISSUER, keys=_fetched(number))
        self.world.after(
            self._source.uniform(0.0, SAFETY_MS / 2), "call", lambda: self._add_issuer(GIVEN, checker.given, fetched=False)
        )

    def _add_issuer(self, keys: tuple[SigningKey, ...], decided: Callable[[], None], *, fetched: bool) -> None:
        about = {"name": AUTHORITY, "url": ISSUER, "audience": "chat", "keys": keys, "fetched": fetched}
        self._send({"do": "add_issuer", **about}, decided)

    def _later(self, what: str, decided: Callable[[], None], **about: Any) -> None:
        self.world.after(self._source.uniform(0.0, SAFETY_MS / 2), "call", self._send, {"do": what, **about}, decided)

    def _send(self, request: dict[str, Any], decided: Callable[[], None]) -> None:
        self._waiting += 1
        payload = msgspec.json.encode(request)
        key = self._source.randbytes(16)
        operation = Operation(0, Kind.SEND, "system", "cluster", _OPERATOR, "access", payload, key)

        def answered(reply: Reply) -> None:
            self._waiting -= 1
            if reply.failure is None:
                self.world.marks["access_changed"] += 1
                decided()

        UnaryCall(self.world, self._source, operation, answered).start()


def _fetched(number: int) -> tuple[SigningKey, ...]:
    """The keys that fetch number `number` returns from the issuer."""
    return (SigningKey(f"k{number}", "RS256", b"of the issuer"),)
