"""An existing cluster under test, such as a staging cluster. Only the faults that its operators allow can be injected.

Each node injects its own faults (`cluster.node.admin.chaos`), and every fault carries a duration. The cluster therefore heals
even if this process is killed.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from chaos.live.authored.impact import ActiveFault
from chaos.live.authored.schedule import PlannedFault
from chaos.live.authored.tested_cluster import ConnectOptions
from chaos.live.processes import deploy_to, patient_client, turned, until_healthy
from cluster.client import connect
from cluster.errors import InvalidRequest, OutcomeUnknown, Unavailable
from cluster.node.admin.chaos import ANSWER_S, DURATION_MS_MAX
from cluster.tools.rpc.calls import ClusterAccess, NodeRoute, ask_one
from cluster.tools.rpc.gateways import gateways
from cluster.v1 import admin_pb2

FAULTS: Final = {
    "cut": admin_pb2.NODE_FAULT_CUT,
    "delay": admin_pb2.NODE_FAULT_DELAY,
    "pause": admin_pb2.NODE_FAULT_PAUSE,
    "kill": admin_pb2.NODE_FAULT_KILL,
}
TOKEN_MS: Final = 3_600_000
"""How long the tokens of a test's users remain valid after the end of the test."""


class RunningCluster:
    """A `TestedCluster` that injects faults into an existing cluster through its admin API. Create it with `reach`."""

    overlaps = False
    """The cluster is shared."""

    def __init__(self, way: ClusterAccess, places: Mapping[str, NodeRoute]) -> None:
        self._way = way
        self._places = places
        self._tokens: dict[str, str] = {}
        self._caused: set[int] = set()
        self._healed_s = 0.0
        """The monotonic time at which the last fault ends."""

    @classmethod
    async def reach(cls, way: ClusterAccess) -> RunningCluster:
        """Discover all nodes. Raises ClusterError."""
        return cls(way, await gateways(way.routes))

    async def admit(self, users: Collection[str], for_s: float) -> None:
        """Create tokens for the test's users if the cluster requires them. Raises ClusterError, such as for an unknown
        authority.
        """
        if "token" in self._way.proof(""):
            async with connect(*self._way.addresses, **self._way.proof("")) as operator:
                for who in users:
                    made: Any = await operator.admin("CreateToken", principal=who, duration_ms=round(for_s * 1000) + TOKEN_MS)
                    self._tokens[who] = made.token

    @property
    def nodes(self) -> Sequence[str]:
        """See TestedCluster."""
        return sorted(self._places)

    answering = nodes

    async def ask(self, node: str, method: str, *, timeout_s: float = 2.0, **fields: Any) -> Any:
        """See TestedCluster."""
        return await ask_one(self._places[node], method, timeout_s=timeout_s, **fields)

    def entrance(self, who: str, first: int = 0) -> ConnectOptions:
        """See TestedCluster."""
        proof = {**self._way.proof(""), "token": self._tokens[who]} if self._tokens else self._way.proof(who)
        return turned(self._way.addresses, first), proof

    async def deploy(self, space: str, bundle: bytes) -> None:
        """See TestedCluster."""
        operator = patient_client(self._way.addresses, self._way.proof(""))
        await deploy_to([*self._places.values()], operator, space, bundle)

    async def healthy(self) -> None:
        """See TestedCluster. Waits for the faults to end first, because a node that delays its traffic can appear healthy."""
        await asyncio.sleep(self._healed_s - time.monotonic())
        await until_healthy([*self._places.values()])

    async def check(self, faults: Collection[PlannedFault]) -> None:
        """Raise InvalidRequest if the nodes do not allow these faults. May raise other ClusterErrors."""
        for fault in faults:
            if fault.for_s * 1000 > DURATION_MS_MAX:
                raise InvalidRequest(f"a fault in an existing cluster can last at most {DURATION_MS_MAX / 1000:g} s: {fault}")
        for kind in dict.fromkeys(fault.kind for fault in faults):
            if kind not in FAULTS:
                raise InvalidRequest(f"an existing cluster does not support {kind!r}, only {', '.join(FAULTS)}")
            await self._check_allowed(kind)

    async def allowed(self) -> list[str]:
        """Return the kinds of faults that all nodes allow. Raises InvalidRequest if there are none."""
        found, refusal = [], None
        for kind in FAULTS:
            try:
                await self._check_allowed(kind)
                found.append(kind)
            except InvalidRequest as error:
                refusal = refusal or error
        if refusal is not None and not found:
            raise refusal
        return found

    async def _check_allowed(self, kind: str) -> None:
        await asyncio.gather(*(self.ask(node, "CauseFault", fault=FAULTS[kind], duration_ms=0) for node in self.nodes))

    async def fail(self, on: Mapping[int, ActiveFault]) -> list[int]:
        """See TestedCluster. Nodes end their faults automatically."""
        new = on.keys() - self._caused
        self._caused |= new
        missed = [number for number in new if not any(await asyncio.gather(*self._causes(on[number])))]
        began_s = time.monotonic() + ANSWER_S
        self._healed_s = max([self._healed_s, *(began_s + on[number].fault.for_s for number in new)])
        return missed

    def _causes(self, on: ActiveFault) -> Iterator[Awaitable[bool]]:
        """Yield the call to make to each affected node. A link fault is injected at the sender."""
        for node in on.nodes:
            yield self._cause(node, on.fault)
        for sender in {sender for sender, _ in on.ways}:
            peers = sorted(receiver for other, receiver in on.ways if other == sender)
            yield self._cause(sender, on.fault, peers=peers, delay_ms=round(on.fault.ms or 0))

    async def _cause(self, node: str, fault: PlannedFault, **details: Any) -> bool:
        """Inject a fault into a node. Returns whether the node confirmed it."""
        duration_ms = max(1, round(fault.for_s * 1000))
        with suppress(Unavailable, OutcomeUnknown):  # the node is already failing
            await self.ask(node, "CauseFault", fault=FAULTS[fault.kind], duration_ms=duration_ms, **details)
            return True
        return False
