"""Plans and moves replicas in a simulated cluster."""

from __future__ import annotations

from cluster.errors import InvalidRequest, RetryableError
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.node.core.placement.controller import ControllerRunner
from cluster.shard.placement.move import Action, ConfigurationStatus
from cluster.shard.placement.plan import Plan
from cluster.shard.placement.rules import PlacementRules
from tests.node.core.actors import Actor
from tests.node.core.world import World

NODES, COPIES, SHARDS = 5, 3, 2


class Mover(Actor):
    """Moves the replicas of one shard. Now and then it stops in the middle, and another one begins a different move. With odd
    seeds, two of them work on the same shard.
    """

    def __init__(self, world: World, shard: ShardId, *, tidies: bool) -> None:
        super().__init__(world)
        self.shard = shard
        self.tidies = tidies
        """Whether it is this one that cleans up in the end."""
        self.move: tuple[NodeId | None, NodeId | None] | None = None
        self.completed = 0
        self.ends = False
        self.tidy = False

    @property
    def done(self) -> bool:
        return self.ends and self.tidy

    def step(self) -> None:
        random = self.world.random
        if random.random() > 0.2:
            return
        leaders = [node for node in self.world.holders(self.shard) if node.core.replicas[self.shard].leads]
        if not leaders:
            return
        core = random.choice(leaders).core
        status = core.replica_set.changes.status(self.shard)
        assert status is not None
        if self.move is None:
            self.begin(status)
        elif random.random() < 0.03 and not self.ends:
            self.move = None
        if self.move is not None:
            try:
                if core.replica_set.changes.move_step(self.shard, *self.move, self.world.now_ms).action is Action.DONE:
                    self.completed += 1
                    self.move = None
            except RetryableError:
                pass
            except InvalidRequest:
                self.move = None  # somebody else moves the same shard, and it has become pointless

    def begin(self, status: ConfigurationStatus) -> None:
        """Begin a new move, but first complete one that was left unfinished."""
        random = self.world.random
        voters = [member.node for member in status.members if member.replica in status.voters]
        learners = [member.node for member in status.members if member.replica in status.learners]
        outside = [name for name in self.world.names if name not in voters + learners]
        settled = not learners and not status.outgoing and status.committed and len(voters) == COPIES
        self.tidy = self.ends and (settled or not self.tidies)
        if self.tidy:
            return
        if len(voters) > COPIES:
            self.move = random.choice(voters), None
        elif len(voters) < COPIES and not learners:
            self.move = None, random.choice(outside)
        elif learners:
            self.move = (None, learners[0]) if len(voters) < COPIES else (learners[0], None)
        elif not self.ends:
            self.move = random.choice(voters), random.choice(outside)


RULES = PlacementRules(dead_after_ms=4_000.0, warm_up_ms=5_000.0, balance_after_ms=3_000.0)


def controller(world: World) -> ControllerRunner | None:
    """The controller on the node that leads the system shard in the highest term."""
    leading = [node for node in world.holders(SYSTEM_SHARD) if node.core.replicas[SYSTEM_SHARD].serves]
    best = max(leading, key=lambda node: node.core.replicas[SYSTEM_SHARD].raft.term, default=None)
    return best.core.replica_set.placement.controller if best is not None else None


def plan(world: World) -> Plan | None:
    found = controller(world)
    return found.plan if found is not None else None


def settled(world: World) -> bool:
    now = plan(world)
    return now is not None and now.settled
