"""Lets guests play and be adopted while nodes crash, and while deployments admit them and lock them out."""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from chaos import documents
from chaos.checkers.guests import check_admission, check_points
from chaos.checkers.violation import Violation
from chaos.sim.clients import UnaryCall
from chaos.sim.final_phase import WITHIN_MS, FinalPhase
from chaos.sim.purges import allows_extra_phase
from chaos.sim.randomness import Streams
from cluster.documents.deploy.bundle import from_source
from cluster.documents.runtime import ADOPT_CHANNEL
from cluster.foundation.guests import GUEST_TOKEN, guest_of
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.router.sessions.codec import adoption_payload

if TYPE_CHECKING:
    from chaos.sim.scenario import Scenario
    from chaos.sim.world import World

SHARE: Final = 0.1
CRASH_SHARE: Final = 0.3
SOURCE: Final = Path(documents.__file__).with_name("quiz.py")
SPACE, KEY = "quiz", "main"
USER: Final = "user@sim"
TOKENS: Final = tuple(f"{GUEST_TOKEN}{number:064x}" for number in range(2))


def has_guests(scenario: Scenario) -> bool:
    """Whether a run ends with this phase."""
    return allows_extra_phase(scenario) and Streams(scenario.seed).named("guests/whether").random() < SHARE


class Guests(FinalPhase):
    """Simulated guests. No gateway turns them away, as during a rollout, so the document alone must decide."""

    def __init__(self, world: World) -> None:
        super().__init__(world, "guests", SPACE)
        self._points: Counter[str] = Counter()

    def run(self) -> None:
        """Run the phase. Raises Violation."""
        self._world.dismiss_workloads()
        index = 0
        for version, admitted in enumerate((True, False, True), 1):
            self._deploy_version(version, guests=admitted)
            if version == 1:
                self._ask(Kind.CREATE, KEY, b"{}")
            else:
                self._await_upgrade(index)
            self._play(admitted=admitted)
            read = self._ask(Kind.READ, KEY, b"")
            check_points(msgspec.json.decode(read.payload)["points"], self._points)
            index = read.index
        self._world.marks["guests_adopted"] += 1

    def _deploy_version(self, version: int, *, guests: bool) -> None:
        source = SOURCE.read_text().replace("guests=True", f"guests={guests}, version={version}")
        self._decide("deploy", {"space": SPACE, "bundle": from_source(source).encode()})

        def lagging() -> list[str]:
            known = {node.name: node.core.metadata.find_space(SPACE) for node in self._world.running()}
            return [f"{name} lags" for name, space in known.items() if space is None or space.deployments < version]

        self._await(lagging)

    def _await_upgrade(self, index: int) -> None:
        """Read until the document has passed `index`. It keeps its old code until a majority has compiled the new one."""
        world = self._world
        deadline_ms = world.now_ms + WITHIN_MS
        while self._ask(Kind.READ, KEY, b"").index == index:
            if world.now_ms > deadline_ms:
                raise Violation("guests", f"the document was not upgraded within {WITHIN_MS:.0f} ms")
            world.run_until(world.now_ms + 100.0)

    def _play(self, *, admitted: bool) -> None:
        for guest in map(guest_of, TOKENS):
            self._call(Kind.SEND, guest, "score", admitted=admitted)
            self._points[guest] += admitted
        token = self._source.choice(TOKENS)
        self._call(Kind.SEND, USER, ADOPT_CHANNEL, adoption_payload(msgspec.json.encode({"token": token}), USER))
        self._points[USER] += self._points.pop(guest_of(token))
        self._call(Kind.READ, guest_of(token), admitted=admitted)

    def _call(self, kind: Kind, who: str, channel: str = "", payload: bytes = b"", *, admitted: bool = True) -> None:
        """Make a call, sometimes during a crash. Concurrent calls could evict each other's idempotency keys."""
        replies: list[Reply] = []
        operation = Operation(0, kind, SPACE, KEY, who, channel, payload, self._source.randbytes(16))
        UnaryCall(self._world, self._source, operation, replies.append).start()
        if self._source.random() < CRASH_SHARE:
            self._crash(20.0)
        self._await(lambda: [] if replies else [f"{who} has no response"])
        check_admission(operation, replies[0], admitted=admitted)
