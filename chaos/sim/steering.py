"""A phase in which pages at all gateways write to one room while they are steered to its leader.

It uses the real policy, `cluster.foundation.session.steering`, and each node's own knowledge of leaders and code. The other
checkers detect any operation or delta that is lost or duplicated during a move.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from chaos.checkers.violation import Violation
from chaos.plans.faults import SAFETY_MS
from chaos.plans.operations import ScheduledOperation
from chaos.sim.clients import SessionClient
from cluster.foundation.session.operations import Kind
from cluster.foundation.session.steering import Page, Steering
from cluster.ids import NodeId
from cluster.node.core.clients.directory import DocumentDirectory

if TYPE_CHECKING:
    from chaos.sim.world import World

ROUND_MS: Final = 100.0
ROUNDS_MAX: Final = 200
ROUNDS_AT_REST: Final = 5
"""For how many rounds all pages must be in place before the phase ends."""
FIRST_CLIENT: Final = 250
STEERED_NUMBERS: Final = 3_500_000
"""The first number that this phase appends to the ledger."""
ROOM: Final = ("ledger", "a")


def steer_pages(world: World) -> None:
    """Connect two pages to each gateway, one of which cannot reach any other, and wait until they are steered.

    Raises Violation if a gateway keeps a page that it should steer, or asks one twice.
    """
    policies = {node.name: Steering() for node in world.running()}
    if len(policies) < 2:
        return
    pages = [SessionClient(world, FIRST_CLIENT + number) for number in range(2 * len(policies))]
    mobile = pages[: len(policies)]
    for page, gateway in zip(pages, [*policies, *policies], strict=True):
        page.move_to(gateway)
        page.start()
        page.perform(ScheduledOperation(SAFETY_MS, 0, Kind.WATCH, *ROOM))
    writers = mobile[: world.scenario.limits.sessions_max]
    asked: set[tuple[SessionClient, NodeId | None]] = set()
    at_rest = 0
    for number in range(ROUNDS_MAX):
        world.run_until(world.now_ms + ROUND_MS)
        payload = b'{"number":%d}' % (STEERED_NUMBERS + number)
        writers[number % len(writers)].perform(ScheduledOperation(SAFETY_MS, 0, Kind.SEND, *ROOM, "append", payload))
        for page, target in _moves(world, policies, pages):
            if (page, _gateway(page)) in asked:
                raise Violation("steering", f"{_gateway(page)} redirected {page.name} a second time")
            asked.add((page, _gateway(page)))
            if page in mobile:
                world.marks["pages_steered"] += 1
                page.go_on([target])
        strays = [page.name for page in pages if _is_forwarded(page) and (page, _gateway(page)) not in asked]
        at_rest = 0 if strays else at_rest + 1
        if at_rest == ROUNDS_AT_REST:
            return
    raise Violation("steering", f"after {ROUNDS_MAX} rounds, these pages have not been redirected to their leader: {strays}")


def _gateway(page: SessionClient) -> NodeId | None:
    return None if page.stream is None else page.stream.node.name


def _is_forwarded(page: SessionClient) -> bool:
    """Whether a page watches the room through a node that does not lead it."""
    if page.stream is None or ROOM not in page.watching:
        return False
    core = page.stream.node.core
    replica = core.replicas.get(core.routing.shard_of(*ROOM))
    return replica is None or not replica.leads


def _moves(world: World, policies: dict[NodeId, Steering], pages: list[SessionClient]) -> list[tuple[SessionClient, str]]:
    """Run one round of each gateway's policy. Gateways are named after their nodes."""
    served, source = Counter(map(_gateway, pages)), world.streams.named("steering")
    addresses = {node.name: str(node.name) for node in world.running()}
    moves: list[tuple[SessionClient, str]] = []
    for node in world.running():
        core, here = node.core, node.name
        own = {page: Page(page.name.encode(), here, page.watching) for page in pages if _gateway(page) == here}
        directory = DocumentDirectory(core.routing, core.clients.routes, core.metadata, core.programs, addresses)
        others = [(address, served[name]) for name, address in addresses.items() if name != here]
        policy = policies.setdefault(here, Steering())
        steps = policy.moves(dict.fromkeys(own, world.now_ms), own, directory, others, world.now_ms, source)
        moves += filter(None, steps)
    return moves
