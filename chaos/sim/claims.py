"""Lets users present new, repeated, older and expired claims, while they are invited and dismissed and nodes crash."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from chaos import documents
from chaos.checkers.claims import TeamModel
from chaos.sim.clients import UnaryCall
from chaos.sim.final_phase import FinalPhase
from chaos.sim.purges import allows_extra_phase
from chaos.sim.randomness import Streams
from cluster.foundation.session.claims import IDENTIFY_CHANNEL, decode_claims, encode_claims
from cluster.foundation.session.operations import Kind, Operation, Reply

if TYPE_CHECKING:
    from chaos.sim.scenario import Scenario
    from chaos.sim.world import World

SHARE: Final = 0.1
CRASH_SHARE: Final = 0.15
ROUNDS: Final = 5
SOURCE: Final = Path(documents.__file__).with_name("team.py")
SPACE, KEY = "team", "main"
USERS: Final = ("ann@sim", "bob@sim")
FAR_FUTURE_MS: Final = 2**47


def has_claims(scenario: Scenario) -> bool:
    """Whether a run ends with this phase."""
    return allows_extra_phase(scenario) and Streams(scenario.seed).named("claims/whether").random() < SHARE


class Logins(FinalPhase):
    """Simulated users with verified claims. Each user's principal is also its address."""

    def __init__(self, world: World) -> None:
        super().__init__(world, "claims", SPACE)
        self._model = TeamModel()

    def run(self) -> None:
        """Run the phase. Raises Violation."""
        self._world.dismiss_workloads()
        self._deploy(SOURCE)
        self._ask(Kind.CREATE, KEY, b"{}")

        for _ in range(ROUNDS):
            who = self._source.choice(USERS)
            self._change_staff(who)
            for _ in range(3):
                self._identify(who)
        self._check_view()
        self._world.marks["users_identified"] += 1

    def _change_staff(self, who: str) -> None:
        payload = msgspec.json.encode({"who": who})
        if self._source.random() < 0.4:
            self._ask(Kind.SEND, KEY, payload, "dismiss")
            self._model.members.pop(who, None)
        if self._source.random() < 0.7:
            self._ask(Kind.SEND, KEY, payload, "invite")
            self._model.invited.add(who)

    def _identify(self, who: str) -> None:
        """Present one of a user's few tokens, sometimes during a crash."""
        source, index = self._source, self._check_view()
        issued_ms, verified, expired = source.randrange(3), source.random() < 0.8, source.random() < 0.15
        payload = encode_claims(who if verified else "", [f"group-{issued_ms}"], issued_ms, 3 if expired else FAR_FUTURE_MS)

        replies: list[Reply] = []
        operation = Operation(0, Kind.SEND, SPACE, KEY, who, IDENTIFY_CHANNEL, payload, source.randbytes(16))
        UnaryCall(self._world, source, operation, replies.append).start()
        if source.random() < CRASH_SHARE:
            self._crash(20.0)
        self._await(lambda: [] if replies else [f"{who} has no response"])
        self._model.check_reply(who, decode_claims(payload), replies[0], index, expired=expired)

    def _check_view(self) -> int:
        """Compare the document with the model, and return its index."""
        read = self._ask(Kind.READ, KEY, b"")
        self._model.check_view(read.payload)
        return read.index
