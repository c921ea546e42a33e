"""Random faults for a simulated cluster, and the checks that follow them."""

from __future__ import annotations

from collections.abc import Sequence

from tests.node.core.actors import Actor, Watcher, Writer, go_on, settle, written_once
from tests.node.core.world import World

MESSAGES = 60


class Storm:
    """One random event at a time. At most one node is down, so a majority always has what was acknowledged."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.slow = 0.0
        world.sync_ms = lambda: world.random.random() * self.slow
        self.far = 0.0
        world.delay_ms = lambda sender, receiver, lane: world.random.random() * self.far

    def step(self) -> None:
        world, chance = self.world, self.world.random.random()
        down = [node for node in world.nodes.values() if not node.up]
        nodes = list(world.nodes.values())
        if chance < 0.008 and not down:
            victim = world.random.choice(nodes)
            victim.crash(keep_batches=world.random.randint(0, victim.unsynced_batches), refused=world.random.random() < 0.5)
        elif chance < 0.030 and down:
            down[0].boot()
        elif chance < 0.035:
            world.cut = {(one, other) for one in world.names for other in world.names if world.random.random() < 0.3}
        elif chance < 0.055:
            world.reconnect()
        elif chance < 0.060:
            world.loss = world.random.choice([0.0, 0.05, 0.3])
        elif chance < 0.065:
            self.slow = world.random.choice([0.0, 5.0, 300.0])
        elif chance < 0.070:
            self.far = world.random.choice([0.0, 3.0, 40.0])
        elif chance < 0.075:
            world.random.choice(nodes).paused_until_ms = world.now_ms + world.random.random() * 2_500
        elif chance < 0.080:
            world.duplicated = world.random.choice([0.0, 0.05])
        elif chance < 0.084:
            world.refusing = {(one, other) for one in world.names for other in world.names if world.random.random() < 0.2}
        elif chance < 0.095:
            world.refusing = set()

    def heal(self) -> None:
        world = self.world
        world.cut, world.loss, world.duplicated, world.refusing = set(), 0.0, 0.0, set()
        self.slow = self.far = 0.0
        for node in world.nodes.values():
            node.paused_until_ms = 0.0
            if not node.up:
                node.boot()
        world.mend()

    def rage(self, actors: Sequence[Actor], steps: int) -> None:
        for _ in range(steps):
            self.step()
            go_on(self.world, actors, 1)

    def passes(self, actors: Sequence[Actor], steps: int) -> None:
        """It rages while the actors work. Then all faults are repaired."""
        self.rage(actors, steps)
        self.heal()


def check_survived(world: World, actors: list[Actor], writers: list[Writer], watchers: list[Watcher]) -> None:
    """Each watched document has the numbers of its two writers and no others, and its watcher comes to see them."""
    for watcher in watchers:
        numbers = written_once(world, writers, watcher.key)
        assert len(numbers) == 1 + 2 * MESSAGES
        settle(world, actors, lambda watcher=watcher: watcher.at == (1, 1 + 2 * MESSAGES))
        assert watcher.numbers == numbers


def check_healthy(world: World) -> None:
    for node in world.nodes.values():
        for replica in node.core.replicas.values():
            assert (replica.health.damaged, replica.health.halted) == ("", "")
