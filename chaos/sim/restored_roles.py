"""Restores and forks a document whose roles end with their tokens, with the production tools, while nodes crash."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar

import msgspec

from chaos import documents
from chaos.checkers.restored_roles import LeadsView, check_ended, check_ran_again
from chaos.sim.admin_calls import AdminCalls
from chaos.sim.final_phase import FinalPhase
from chaos.sim.purges import allows_extra_phase
from chaos.sim.randomness import Streams
from cluster.errors import ClusterError
from cluster.foundation.session.claims import IDENTIFY_CHANNEL, encode_claims
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId, Position
from cluster.tools.transfer.calls import Consents
from cluster.tools.transfer.restoring import Restorer, Snapshot, current_snapshot

if TYPE_CHECKING:
    from chaos.sim.scenario import Scenario
    from chaos.sim.world import World

SHARE: Final = 0.05
CRASH_SHARE: Final = 0.5
SOURCE: Final = Path(documents.__file__).with_name("leads.py")
SPACE: Final = "leads"
MAIN: Final = DocumentId(SPACE, "main")
COPY: Final = DocumentId(SPACE, "copy")
EXPIRED: Final = "ann@sim"
DEMOTED: Final = "bob@sim"
"""This user's role is withdrawn by a newer token, while that of `EXPIRED` ends with its own."""
RETRY_S: Final = 0.05
TOKEN_MS: Final = 2_000
FAR_FUTURE_MS: Final = 2**47

T = TypeVar("T")


def has_restored_roles(scenario: Scenario) -> bool:
    """Whether a run ends with this phase."""
    return allows_extra_phase(scenario) and Streams(scenario.seed).named("restored roles/whether").random() < SHARE


class RestoredRoles(FinalPhase):
    """Two simulated leads, and an operator who takes their document back to when both had the role."""

    def __init__(self, world: World) -> None:
        super().__init__(world, "restored roles", SPACE)
        self._calls = AdminCalls(world, self._source)
        self._admin = self._calls.admin

    def run(self) -> None:
        """Run the phase. Raises Violation."""
        self._world.dismiss_workloads()
        self._deploy(SOURCE)
        self._ask(Kind.CREATE, MAIN.key, b"{}")
        self._identify(DEMOTED, ["leads"], 0, FAR_FUTURE_MS)
        while EXPIRED not in self._view(MAIN).ended_at:
            self._identify(EXPIRED, ["leads"], 0, self._complete(self._shard_time_ms()) + TOKEN_MS)
            snapshot = self._complete(self._snapshot())
            self._await(lambda: [f"{EXPIRED} is still a lead"] if EXPIRED in self._view(MAIN).leads else [])
        self._identify(DEMOTED, [], 1, FAR_FUTURE_MS)

        for target in self._source.sample((MAIN, COPY), 2):
            restored = self._calls.loop.begin(self._put_back(target, snapshot))
            if self._source.random() < CRASH_SHARE:
                self._crash(50.0)
            index = self._result(restored).index
            before = self._view(target)
            check_ended(EXPIRED, before, index)
            self._identify(DEMOTED, [], 1, FAR_FUTURE_MS, target)
            check_ran_again(DEMOTED, before, self._view(target))
        self._world.marks["roles_restored"] += 1

    async def _put_back(self, target: DocumentId, snapshot: Snapshot) -> Position:
        """Restore until it succeeds. The operator sets the clock for each attempt, because those of the nodes can jump."""
        consents = Consents()
        while True:
            clock = partial(float, await self._shard_time_ms() / 1000)
            restorer = Restorer(
                self._admin, "test", entropy=self._source.randbytes, with_alarms=True, consents=consents, wall_s=clock
            )
            try:
                position = (await restorer.put_back(target, snapshot)).position
            except ClusterError:
                consents.accept(consents.wanted)
                await asyncio.sleep(RETRY_S)
            else:
                assert position is not None, "a real run has a position"
                return position

    async def _snapshot(self) -> Snapshot:
        while True:
            with suppress(ClusterError):
                return await current_snapshot(self._admin, MAIN)
            await asyncio.sleep(RETRY_S)

    async def _shard_time_ms(self) -> int:
        while True:
            reply = await self._calls.ask(Operation(0, Kind.SEND, *MAIN, EXPIRED, "tell_time", b"{}"), 0.0)
            if reply.failure is None:
                return int(reply.payload)
            await asyncio.sleep(RETRY_S)

    def _identify(self, who: str, groups: list[str], issued_ms: int, expires_ms: int, document: DocumentId = MAIN) -> None:
        """Present a token. The document denies one that has expired on its way."""
        claims = encode_claims("", groups, issued_ms, expires_ms)
        operation = Operation(0, Kind.SEND, *document, who, IDENTIFY_CHANNEL, claims, self._source.randbytes(16))
        self._complete(self._calls.ask(operation, 0.0))

    def _view(self, document: DocumentId) -> LeadsView:
        return msgspec.json.decode(self._ask(Kind.READ, document.key, b"").payload, type=LeadsView)

    def _complete(self, work: Coroutine[Any, Any, T]) -> T:
        return self._result(self._calls.loop.begin(work))

    def _result(self, task: asyncio.Task[T]) -> T:
        self._await(lambda: [] if task.done() else ["a call has no response"], every_ms=1.0)
        return task.result()
