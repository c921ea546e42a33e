"""A simulated cluster in which a command stays paused for as long as a test wants."""

from cluster.documents.fibers import FIBERS
from cluster.documents.runaways import Runaway
from cluster.foundation.session.operations import Kind
from tests.node.core.replicas.aborting_cluster import SHARD, A, Cluster, replica_of


class PausingCluster(Cluster):
    """A cluster in which the channel `halt` stays paused on the nodes in `holding`, and runs away on those in `failing`."""

    def __init__(self, **options):
        self.holding, self.failing = set(), set()
        super().__init__(**options)

    def _spin(self, node):
        self.runs[node.name] += 1
        while node.name in self.holding and FIBERS.current is not None and not FIBERS.current.cancelled:
            FIBERS.pause()
        if node.name in self.failing:
            raise Runaway("time", "tally.py:7", "while True:")
        return False

    def pause(self, *nodes):
        """Send a command to `a`, and return its client and ID once it is paused on these nodes, or on all."""
        nodes = nodes or self.world.holders(SHARD)
        self.holding = {node.name for node in nodes}
        client = self.client()
        self.session = self.new_session()
        number = client.submit(Kind.SEND, "a", "halt", **self.session)
        self.world.run_until(lambda: all(A in replica_of(node).cache.unready.busy for node in nodes))
        return client, number

    def finish(self):
        """Let the command finish, and return the numbers in `a`."""
        self.holding = set()
        self.world.run_until(lambda: not any(node.core.context.scheduler.busy for node in self.world.others() if node.up))
        return self.settle()

    def end_pause_after(self, slices):
        """Make the command finish by itself, for callers that do not return before that."""

        class Countdown(set):
            def __contains__(self, name):
                return next(left, None) is not None

        left = iter(range(slices))
        self.holding = Countdown()
