"""A phase in which all clients connect to one gateway, as after a failure of the others, and must be rebalanced under load.

It uses the real policy, `cluster.foundation.session.spreading`, with small thresholds. As on real nodes, a gateway has only
stale client counts for the others. The other checkers detect any operation that is lost or duplicated during a move.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.checkers.violation import Violation
from chaos.plans.faults import SAFETY_MS
from chaos.plans.operations import ScheduledOperation
from chaos.sim.clients import SessionClient
from cluster.foundation.session import spreading
from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId, is_router

if TYPE_CHECKING:
    from chaos.sim.world import World

GATHERING: Final = 0.1
"""Share of seeds that run this phase after convergence."""
RULES: Final = spreading.SpreadRules(surplus_min=1, asked_max=2, stays_ms=300.0)
LOOK_MS: Final = 100.0
SPREAD_MS: Final = 20_000.0
REST_MS: Final = 1_000.0
"""How long no client may move before the rebalancing counts as finished."""
FIRST_CLIENT: Final = 200
CLIENTS: Final = 12
"""The number of clients added to those of the workload, numbered from FIRST_CLIENT."""
WRITE_EVERY: Final = 4
"""Each client writes once in this many rounds. Only as many write as fit in the session table, to avoid evictions."""
GATHERED_NUMBERS: Final = 3_000_000
"""The first number that this phase appends to the ledger."""
NAME: Final = ("ledger", "a")


def gather_clients(world: World) -> None:
    """Move all clients to one gateway, and wait until they are rebalanced. Raises Violation if they are not."""
    names = [node.name for node in world.running()]
    if len(names) < 2:
        return
    crowded = world.streams.named("gathering/place").choice(names)
    world.note("gather", crowded, f"gets {CLIENTS} more clients, and all others")
    world.marks["clients_gathered"] += 1
    newcomers = [SessionClient(world, FIRST_CLIENT + number) for number in range(CLIENTS)]
    clients = [*world.clients, *newcomers]
    for client in clients:
        client.move_to(crowded)
    for client in newcomers:
        client.start()
        client.perform(ScheduledOperation(SAFETY_MS, 0, Kind.WATCH, *NAME))
    world.run_until(world.now_ms + SPREAD_MS, lambda: len(_served(clients, names)[crowded]) == len(clients))
    _spread(world, clients, names)


def _served(clients: list[SessionClient], names: list[NodeId]) -> dict[NodeId, list[SessionClient]]:
    """The clients of each gateway."""
    served: dict[NodeId, list[SessionClient]] = {name: [] for name in names}
    for client in clients:
        if client.stream is not None and client.stream.node.name in served:
            served[client.stream.node.name].append(client)
    return served


def _spread(world: World, clients: list[SessionClient], names: list[NodeId]) -> None:
    """Run each gateway's rebalancing policy repeatedly, until no client moves. The load must then be even."""
    source = world.streams.named("gathering")
    since_ms = dict.fromkeys(clients, world.now_ms)
    known = served = _served(clients, names)
    ends_ms, moved_ms, looks = world.now_ms + SPREAD_MS, world.now_ms, 0
    while world.now_ms - moved_ms < REST_MS:
        if world.now_ms >= ends_ms:
            raise Violation("spreading", f"clients are still moving after {SPREAD_MS:.0f} ms")
        for name, own in served.items():
            others = [(str(other), len(each)) for other, each in known.items() if other != name]
            came_ms = {client: since_ms[client] for client in own}
            for client, gateway in spreading.clients_to_move(came_ms, others, world.now_ms, source, RULES):
                since_ms[client] = moved_ms = world.now_ms
                client.go_on([gateway])
        for number, client in enumerate(clients[: world.scenario.limits.sessions_max]):
            if (looks + number) % WRITE_EVERY == 0:
                payload = b'{"number":%d}' % (GATHERED_NUMBERS + looks * len(clients) + number)
                client.perform(ScheduledOperation(SAFETY_MS, 0, Kind.SEND, *NAME, "append", payload))
        looks += 1
        world.run_until(world.now_ms + LOOK_MS)
        known, served = served, _served(clients, names)
        if not _is_even(served, clients) and (served != known or any(client.stream is None for client in clients)):
            moved_ms = world.now_ms
    if not _is_even(served, clients):
        counts = {name: len(each) for name, each in served.items()}
        raise Violation("spreading", f"the gateways have stopped redirecting clients, which are unbalanced: {counts}")


def _is_even(served: dict[NodeId, list[SessionClient]], clients: list[SessionClient]) -> bool:
    """Whether all clients are served, and no gateway has clearly more than its share.

    A client that has failed over to a router stays there, because routers do not take part in the rebalancing.
    """
    direct = sum(client.stream is None or not is_router(client.stream.node.name) for client in clients)
    counts, share = [len(each) for each in served.values()], direct / len(served)
    return sum(counts) == direct and max(counts) - share <= max(RULES.surplus_min, share * RULES.surplus_share)
