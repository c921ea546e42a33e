"""A code loader whose analysis takes simulated time (see `cluster.node.core.deploy.analyses`).

The delays are random, so code becomes ready in every possible order relative to other events.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.sim.days import MembershipScenario
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.program import DocumentProgram
from cluster.node.core.deploy.analyses import AnalysedLoader

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode

DELAYS_MS = (0.0, 5.0, 50.0, 500.0)
LONG_MS = (0.0, 500.0, 2_000.0)
"""The maximum delays for code that an engine runs."""
DEPLOYED_MS = 1_500.0
"""The fixed delay in the scenario DEPLOY, so that a restarted node is missing some code for a while."""


class SlowLoader(AnalysedLoader):
    """A code loader for one simulated node process, which makes each bundle available only after a random analysis delay.

    runs: true while the simulated process is executing, and false while a checker inspects the process's documents. Loading is
    delayed only while this is true. It is never delayed in a document author's chaos test.
    """

    def __init__(self, loader: BundleLoader, node: SimulatedNode) -> None:
        super().__init__(loader)
        self._node = node
        self._life = node.lives
        self._source = node.world.streams.named(f"node/{node.name}/analyses/{self._life}")
        self.runs = False

    def load(self, bundle: bytes) -> DocumentProgram:
        """See runtime.Loader."""
        waits = self.runs and self._node.world.scenario.authored is None
        return super().load(bundle) if waits else self._loader.load(bundle)

    def begin(self) -> None:
        """Start the analyses that were requested since the last call. Call this after each turn."""
        story = self._node.world.scenario.story
        for code_hash, bundle in self.take_wanted().items():
            delays_ms = LONG_MS if self._node.world.late_deployment.is_native(bundle) else DELAYS_MS
            delay_ms = self._source.choice(delays_ms) * self._source.random()
            if story is not None and story.story is MembershipScenario.DEPLOY and self._node.world.began_ms:
                delay_ms = DEPLOYED_MS
            self._node.world.after(delay_ms, "call", self._end, code_hash, bundle)

    def _end(self, code_hash: bytes, bundle: bytes) -> None:
        if self._node.lives == self._life:
            self._node.on_analysed(code_hash, bundle)
