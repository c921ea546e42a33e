"""Begins and ends the safety phase, in which clients and operators work during faults."""

from __future__ import annotations

from chaos.checkers.observer import Observer
from chaos.sim.buggify import end_late_alarms
from chaos.sim.convergence import takes_part
from chaos.sim.world import World
from cluster.shard.storage.engine import Family

OPERATOR_MS = 300.0
"""The delay after healing before the operator looks for wiped nodes that no peer accepts."""


def schedule(world: World) -> None:
    """Schedule the operations and faults of the scenario."""
    scenario = world.scenario
    for work in scenario.work:
        world.after(work.at_ms, "work", work)
    for fault in scenario.faults:
        world.after(fault.start_ms, "begin", fault)
        if fault.end_ms > fault.start_ms:
            world.after(fault.end_ms, "end", fault)
    for at_ms in scenario.upgrades_ms:
        world.after(at_ms, "upgrade")
    for errand in scenario.errands:
        world.after(errand.at_ms, "errand", errand)
    for observer in world.observers[Observer.begin]:
        observer.begin()


def cut_short(world: World) -> None:
    """Cancel the operations and faults that have not begun, and end the active faults."""
    world.cancel("work", "step", "upgrade", "errand", "split")
    future = world.cancel("begin")
    for arguments in world.cancel("end"):
        if arguments not in future:
            world.injector.end(*arguments)


def heal(world: World) -> None:
    """End every fault. A node with a corrupt log or metadata cannot recover, so the operator removes it."""
    scenario = world.scenario
    world.note("heal", "world", "")
    if scenario.archive is not None and scenario.archive.recovers and scenario.archive.late:
        world.old_disks = {node.name: (node.disk.copied(), len(node.core.routing.map.shards)) for node in world.running()}
    world.sites.disarm()
    if world.authored is not None:
        world.authored.heal()
    world.cashiers.heal()
    world.archiving.heal()
    for link in world.network.links.values():
        link.slow_ms = 0.0
        if link.unruly is not None:
            link.unruly = None
            world.network.break_off(link)
    for node in world.running():
        end_late_alarms(node)
    for node in world.nodes.values():
        node.down_until_ms = 0.0
        if any(family in (Family.LOG, Family.META, Family.HISTORY) for family, _ in node.disk.rotten):
            node.kill(1.0)
            node.lost = node.lost or "its log is rotten: taken out by the operator"
            world.note("gone", node.name, node.lost)
        node.restart()
    world.run_until(world.now_ms + OPERATOR_MS)
    for node in world.nodes.values():
        if node.up and node.wiped and not takes_part(world, node):
            node.kill(1.0)
            node.lost = "its peers shut it out: taken out by the operator"
            world.note("gone", node.name, node.lost)
    world.operator.give_up()
