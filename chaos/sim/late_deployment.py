"""Deploys a new space during faults. Nodes that miss its code must fetch it, and apply stalls until they have it.

All other spaces are deployed everywhere before the first fault. This one is deployed later and used immediately, and every
operation must get a response, however late the code reaches the leader. The responses are not checked here: a partitioned
leader may reject a document or space that it does not know yet. Such a rejection changes nothing, so the operation may be
retried. The general checkers compare replicas and checkpoints.

In half of these seeds, the code is uploaded in chunks, like a large bundle.

The code is marked as engine-run, like WebAssembly, so new documents wait until a quorum has compiled it.
"""

from __future__ import annotations

import base64
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from chaos.checkers.observer import Observer
from chaos.documents import novelty
from chaos.plans.faults import SAFETY_MS
from chaos.sim.clients import UnaryCall
from cluster.documents.deploy.bundle import from_path
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.program import DocumentProgram
from cluster.errors import InvalidBundle
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import Principal

if TYPE_CHECKING:
    from chaos.sim.world import World

SPACE = "novelty"
BUNDLE = from_path(Path(novelty.__file__)).encode()
SHARE = 0.3
"""Share of seeds with a late deployment."""
DOCUMENTS = 3
PARTS = 3
RAISES = 3
"""The number of sequential messages to each document."""
AGAIN_MS = 20.0
_OPERATOR = str(Principal("operator", "moot"))
_WHO = str(Principal("novice", "sim"))


@cache
def compiled() -> DocumentProgram:
    """The compiled program. It is cached, so that all simulated nodes share its modified declaration."""
    program = BundleLoader().load(BUNDLE)
    program.declaration.engine = "simulated"
    return program


class LateDeployment(Observer):
    """A simulated client that deploys a new space during faults and uses it immediately, in the seeds that enable it."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        compiled()
        self._source = world.streams.named("late code")
        self.needed = self._source.random() < SHARE and world.scenario.authored is None
        self._at_ms = self._source.uniform(50.0, SAFETY_MS * 0.7)
        self._in_parts = world.streams.named("code in parts").random() < 0.5
        self._waiting = 0

    @staticmethod
    def is_native(bundle: bytes) -> bool:
        """Whether an engine runs this code, which makes its compilation slow."""
        return bundle == BUNDLE

    def begin(self) -> None:
        self.world.pause_task(self._at_ms, self._deploy)

    def unfinished(self) -> list[str]:
        """Operations that still await a response."""
        return [f"{self._waiting} operations of {SPACE}, which was deployed late, are pending"] if self._waiting else []

    def _deploy(self) -> None:
        if self._in_parts:
            self._send_part(())
        else:
            self._decide("deploy", {"bundle": base64.b64encode(BUNDLE).decode()}, self._deployed)

    def _send_part(self, sent: tuple[str, ...]) -> None:
        """Send the next chunk, or deploy the chunks that were sent."""
        size = -(-len(BUNDLE) // PARTS)
        if len(sent) == PARTS:
            self._decide("deploy_parts", {"parts": sent}, self._deployed)
            return
        part = BUNDLE[len(sent) * size :][:size]
        self._decide("part", {"part": base64.b64encode(part).decode()}, lambda reply: self._stored(sent, reply))

    def _stored(self, sent: tuple[str, ...], reply: Reply) -> None:
        assert reply.failure is None, reply.failure
        self._send_part((*sent, msgspec.json.decode(reply.payload)["part"]))

    def _decide(self, channel: str, request: dict[str, Any], on_reply: Callable[[Reply], None]) -> None:
        payload = msgspec.json.encode({"space": SPACE, **request})
        self._send(Kind.SEND, "system", "cluster", _OPERATOR, channel, payload, on_reply)

    def _deployed(self, reply: Reply) -> None:
        if self._in_parts and reply.failure is not None and reply.failure.reason == InvalidBundle.reason:
            self._send_part(())  # a new leader may have received the cluster metadata in a snapshot, without the chunks
            return
        assert reply.failure is None, reply.failure
        self.world.marks["spaces_deployed_late"] += 1
        if self._in_parts:
            self.world.marks["spaces_deployed_in_parts"] += 1
        for number in range(DOCUMENTS):
            self._use(f"n{number}", 0)

    def _use(self, key: str, already: int) -> None:
        """Create a document, then send it RAISES messages."""
        kind, channel = (Kind.SEND, "raise_it") if already else (Kind.CREATE, "")
        self._send(kind, SPACE, key, _WHO, channel, b"{}", lambda reply: self._used(key, already, reply))

    def _used(self, key: str, already: int, reply: Reply) -> None:
        if reply.failure is not None and reply.failure.reason == "UNKNOWN_SPACE":
            self.world.after(AGAIN_MS, "call", self._use, key, already)  # the leader does not know the space yet
            return
        if reply.failure is not None:
            return  # see the module
        if already < RAISES:
            self._use(key, already + 1)

    def _send(
        self, kind: Kind, space: str, key: str, who: str, channel: str, payload: bytes, on_reply: Callable[[Reply], None]
    ) -> None:
        self._waiting += 1
        operation = Operation(0, kind, space, key, who, channel, payload, self._source.randbytes(16))

        def answered(reply: Reply) -> None:
            self._waiting -= 1
            on_reply(reply)

        UnaryCall(self.world, self._source, operation, answered).start()
