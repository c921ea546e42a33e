"""Devices that answer the asks of `kiosk` documents, over the real gateway's streams with a key and silent streams.

All devices of the kiosks share one principal, and in some runs a worker without a key competes with them. Until the end of
failure injection, they ignore some asks and reconnect now and then. `chaos.checkers.kiosks` judges the results.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec

from chaos.checkers.kiosks import SPACE
from chaos.checkers.observer import Observer
from chaos.sim.clients import UnaryCall
from chaos.sim.gateway import LIMITS
from chaos.sim.payment_workers import PATIENCE_MS, WorkStream
from cluster.foundation.session.operations import Delta, Kind, Reply
from cluster.router.grpc.worker_leases import PROTOCOL_VERSION, Ask
from cluster.router.sessions import codec
from cluster.shard.proposals.asks import LeasedWork
from cluster.v1 import documents_pb2 as wire

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

PRINCIPAL: Final = "lock@sim"
STRANGER: Final = "stranger@sim"
"""A principal whom no document asks."""
COMPETED: Final = 0.3
"""Share of runs with a worker without a key. It would hide a device that is never told of its asks."""
IGNORED: Final = 0.15
"""Share of the received asks that a device does not answer."""
STREAM_MS: Final = 2_000.0
"""The mean lifetime of a stream."""
RECONNECT_MS: Final = 50.0


class Devices(Observer):
    """The devices of one run.

    faults: what their streams did wrong.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.source = world.streams.named("devices")
        self.faults: list[str] = []
        self._keys = sorted({work.key for work in world.scenario.work if work.space == SPACE})
        self.needed = bool(self._keys)

    def begin(self) -> None:
        roles = [(PRINCIPAL, key) for key in self._keys]
        roles.append(self.source.choice(((PRINCIPAL, "missing"), (STRANGER, self._keys[0]))))
        if self.source.random() < COMPETED:
            roles.append((PRINCIPAL, ""))
        for principal, key in roles:
            _Device(self, principal, key).connect()


class _Device:
    """A worker that keeps one stream open, and answers through any gateway."""

    def __init__(self, devices: Devices, principal: str, key: str) -> None:
        self._devices = devices
        self._world = devices.world
        self._source = devices.source
        self._principal = principal
        self._key = key
        self._stream: _DeviceStream

    def connect(self) -> None:
        """Open a stream on any node."""
        world, source = self._world, self._source
        nodes = [node for node in world.running() if world.accepts_clients(node)]
        if not nodes:
            world.after(RECONNECT_MS, "call", self.connect)
            return

        node = source.choice(nodes)
        opening = wire.WorkOpen(space=SPACE, take=source.choice((1, 2, 5)), lease_ms=source.choice((1_000, 3_000)))
        is_silent = False
        if node.core.metadata.current.protocol >= PROTOCOL_VERSION:
            if self._key:
                opening.ClearField("space")
                opening.document.CopyFrom(wire.Document(space=SPACE, key=self._key))
            is_silent = not self._key or source.random() < 0.7
        self._stream = _DeviceStream(self._devices, node, self._principal, opening, self._came, is_silent=is_silent)
        world.opened(self._stream)
        self._stream.send(wire.WorkRequest(open=opening))  # type: ignore[arg-type]
        world.after(source.expovariate(1 / STREAM_MS), "call", self._leave, self._stream)

    def _leave(self, stream: _DeviceStream) -> None:
        if not self._world.cashiers.calm:
            stream.break_off()

    def _came(self, response: wire.WorkResponse | None) -> None:
        if response is None:
            self._world.after(RECONNECT_MS, "call", self.connect)
            return
        for leased in response.asks:
            self._world.after(self._source.choice((0.0, 10.0, 200.0)), "call", self._answer, self._stream, leased)

    def _answer(self, stream: _DeviceStream, leased: wire.LeasedAsk) -> None:
        if not self._world.cashiers.calm and self._source.random() < IGNORED:
            stream.finish(leased)
            return
        self._world.marks["device_answers"] += 1
        payload = codec.answer_payload(leased.ask, b"true")
        once = self._source.randbytes(8).hex().encode()  # a repeated ask gets a second answer, which must be rejected
        operation = codec.write_operation(Kind.ANSWER, leased.document, "", payload, once, self._principal, LIMITS)
        UnaryCall(self._world, self._source, operation, partial(stream.finish, leased), patience_ms=PATIENCE_MS).start()


class _DeviceStream(WorkStream):
    """A device's stream, which checks the asks that the gateway leases and sends."""

    def __init__(
        self,
        devices: Devices,
        node: SimulatedNode,
        principal: str,
        opening: wire.WorkOpen,
        came: Callable[[wire.WorkResponse | None], None],
        *,
        is_silent: bool,
    ) -> None:
        self._faults = devices.faults
        self._opening = opening
        self._is_silent = is_silent
        self._unfinished: set[Ask] = set()
        super().__init__(devices.world, node, devices.source, came, principal, is_silent=is_silent)

    def finish(self, leased: wire.LeasedAsk, reply: Reply | None = None) -> None:
        """Report an ask as finished whatever the reply to its answer was, unless the stream is silent."""
        if not self._is_silent:
            self.send(wire.WorkRequest(finished=[wire.AskReference(document=leased.document, ask=leased.ask)]))  # type: ignore[arg-type]

    def _observe(self, batch: list[Reply | Delta]) -> None:
        for reply in batch:
            if isinstance(reply, Reply) and reply.failure is None:
                leased = msgspec.json.decode(reply.payload, type=LeasedWork)
                self._unfinished.difference_update(leased.ended or ())
                self._unfinished.update((work.key, work.ask) for work in leased.work)
        if len(self._unfinished) > self._opening.take:
            self._faults.append(f"a device that takes {self._opening.take} asks holds {sorted(self._unfinished)}")

    async def read(self) -> Any:
        frame = await super().read()
        if frame is not None:
            self._unfinished.difference_update((each.document.key, each.ask) for each in frame.finished)
        return frame

    async def write(self, response: Any) -> None:
        key = self._opening.document.key
        for leased in response.asks:
            if self._principal != PRINCIPAL or key not in ("", leased.document.key):
                self._faults.append(f"{self._principal} got an ask of {leased.document.key} for the key {key!r}")
        await super().write(response)
