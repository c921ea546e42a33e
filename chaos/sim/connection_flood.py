"""A phase in which unauthenticated clients try to exhaust a node's file descriptors. Some seeds run it after convergence.

Only this phase models file descriptors. As on a real machine, the lowest free number is allocated, both to bursts of
connections and to the files that the storage engine opens and closes. The policy under test is
`cluster.foundation.http2.server.descriptor_reserve`.

The engine must always be able to open a file, because the node would otherwise exit. Connected clients must stay connected, and
new clients must be served by another node.
"""

from __future__ import annotations

from itertools import count
from typing import TYPE_CHECKING, Final

from chaos.checkers.violation import Violation
from chaos.sim.clients import UnaryCall
from cluster.foundation.http2.server import descriptor_reserve
from cluster.foundation.session.operations import Kind, Operation, Reply

if TYPE_CHECKING:
    from chaos.sim.world import World

FLOODED: Final = 0.1
"""Share of seeds with this phase."""
FILES: Final = 256
AT_ONCE: Final = 16
"""The number of connections that the kernel accepts before the node can reject any."""
ENGINE_FILES: Final = descriptor_reserve.reserve_size(FILES) - AT_ONCE
"""The maximum number of files that the engine has open."""
EVERY_MS: Final = 2.0
LASTS_MS: Final = 1_000.0
ANSWERED_MS: Final = 20_000.0


class _DescriptorTable:
    """The file descriptor table of a simulated process, limited to `FILES` descriptors."""

    def __init__(self) -> None:
        self._numbers: set[int] = set()

    def open(self) -> int | None:
        """Allocate the lowest free descriptor, or return None at the limit."""
        number = next(number for number in count() if number not in self._numbers)
        if number >= FILES:
            return None
        self._numbers.add(number)
        return number

    def close(self, number: int) -> None:
        self._numbers.remove(number)


def flood_connections(world: World) -> None:
    """Flood a node with connections, and send the cluster a request during the flood. Raises Violation."""
    source = world.streams.named("connection flood")
    node = source.choice(world.running())
    world.note("flood", node.name, "gets more connections than it may open files")
    files, engine = _DescriptorTable(), list[int]()
    served = [client for client in world.clients if client.stream is not None and client.stream.node is node]
    for _ in served:
        files.open()
    ends_ms = world.now_ms + LASTS_MS

    def step() -> None:
        accepted = [number for _ in range(source.randint(0, AT_ONCE)) if (number := files.open()) is not None]
        if len(engine) < ENGINE_FILES and source.random() < 0.7:
            number = files.open()
            if number is None:
                raise Violation(
                    "files",
                    f"connections use all {FILES} file descriptors of {node.name}, and its storage engine has {len(engine)}",
                )
            engine.append(number)
        elif engine:
            files.close(engine.pop(source.randrange(len(engine))))
        refused = [number for number in accepted if number >= descriptor_reserve.first_spare(FILES)]
        node.files_short = node.files_short or bool(refused)
        for number in refused:
            files.close(number)
        if world.now_ms < ends_ms:
            world.after(EVERY_MS, "call", step)

    step()
    if not world.run_until(ends_ms, lambda: node.files_short):
        raise Violation("files", f"{node.name} accepts connections without limit")
    replies: list[Reply] = []
    question = Operation(0, Kind.READ.value, "counter", "nobody", "newcomer@sim")
    UnaryCall(world, source, question, replies.append).start()
    if not world.run_until(world.now_ms + ANSWERED_MS, lambda: bool(replies), 1.0):
        raise Violation("files", f"{node.name} accepts no connections, and no other node responds")
    world.run_until(ends_ms + EVERY_MS)
    if any(client.stream is None for client in served):
        raise Violation("files", f"{node.name} accepts no connections, and dropped an established client")
    node.files_short = False
    world.marks["connections_flooded"] += 1
