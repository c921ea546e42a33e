"""A phase that cuts the power of a single-node cluster while its documents transfer coins. Some seeds run it.

Such a node applies follow-up commands before they are durable, and syncs once (`cluster.node.core.single_node`). Its power is
cut before a random command, and a random number of the unsynced writes survive. Every acknowledged write must then be present,
and the number of coins must be conserved.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from chaos.checkers.violation import Violation
from chaos.documents import purse
from cluster.documents.deploy.bundle import from_path
from cluster.foundation.session.operations import Consistency, Delta, Kind, Operation, Reply
from cluster.shard.model.entries import LogCommand
from cluster.simulate.node import SimulatedNode

if TYPE_CHECKING:
    from chaos.sim.world import World

CUT_OFF: Final = 0.1
"""Share of seeds with this phase."""
CUTS: Final = 6
SPACE: Final = "purse"
KEYS: Final = ("a", "b", "c", "d")
WHO: Final = "ann@sim"
PAYMENTS: Final = 8
"""The maximum number of payments before each power cut."""
BUNDLE: Final = from_path(Path(purse.__file__)).encode()


class _PowerCut(Exception):
    """The exception that interrupts the node at the command where its power fails."""


def _nothing(_: LogCommand) -> None:
    """A command hook that leaves the power on."""


class _LoneNode:
    """A single-node cluster that loses power at random commands, together with the client that checks it.

    _observed: the newest position of each `purse` document that the client has observed.
    """

    def __init__(self, world: World) -> None:
        self._source = world.streams.named("power cuts")
        self._node = SimulatedNode(self._source.getrandbits(32), int(world.true_wall_ms), world.settings)
        self._node.deploy(SPACE, BUNDLE)
        self._observed: dict[str, tuple[int, int]] = {}
        for key in KEYS:
            self._send(Kind.CREATE, key)

    def _send(self, kind: Kind, key: str, channel: str = "", **parameters: Any) -> Reply | None:
        """Send an operation. Returns its reply, or None if the power fails first."""
        replies: list[Reply | Delta] = []
        stream = self._node.open_stream(replies.extend)
        operation = Operation(1, kind, SPACE, key, WHO, channel, msgspec.json.encode(parameters))
        operation.consistency = Consistency.LINEARIZABLE
        self._node.submit(stream, [operation], [])
        try:
            self._node.run()
        except _PowerCut:
            self._node.restart(keep=self._source.randrange(8))
        for reply in replies:
            assert isinstance(reply, Reply)
            if reply.failure is not None:
                raise Violation("power", f"a purse rejected {channel or kind.name}: {reply.failure.message}")
            self._observed[key] = max(self._observed.get(key, (0, 0)), (reply.epoch, reply.index))
            return reply
        return None

    def pay_until_the_power_fails(self) -> None:
        """Send payments, and cut the power at a random command. Each payment causes two more commands."""
        left = self._source.randint(1, 3 * PAYMENTS)

        def count(_: LogCommand) -> None:
            nonlocal left
            left -= 1
            if not left:
                self._node.on_command = _nothing
                raise _PowerCut

        self._node.on_command = count
        for _ in range(PAYMENTS):
            key, *others = self._source.sample(KEYS, self._source.randint(2, len(KEYS)))
            self._send(Kind.SEND, key, "pay", keys=others, coins=self._source.randint(1, 9))
        self._node.on_command = _nothing

    def check(self) -> None:
        """Check that no acknowledged write is lost and that coins are conserved. Raises Violation."""
        coins = 0
        for key, observed in dict(self._observed).items():
            reply = self._send(Kind.READ, key)
            assert reply is not None, "the power is on"
            if (reply.epoch, reply.index) < observed:
                raise Violation(
                    "power", f"lost write: purse {key} is at index {reply.index}, but index {observed[1]} was acknowledged"
                )
            view = msgspec.json.decode(reply.payload)
            if view["away"]:
                raise Violation("power", f"payments of purse {key} never concluded: {view['away']}")
            coins += view["coins"]
        if coins != len(KEYS) * 1_000:
            raise Violation(
                "power", f"coins are not conserved: {len(KEYS)} purses began with 1,000 each, and now hold {coins} in total"
            )


def cut_power(world: World) -> None:
    """Cut the power `CUTS` times, checking the purses after each. Raises Violation."""
    node = _LoneNode(world)
    for _ in range(CUTS):
        node.pay_until_the_power_fails()
        node.check()
    world.marks["powers_cut"] += 1
