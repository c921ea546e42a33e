"""Brings deployed code to this node, from peers, the archive or an operator, and tracks its compilation."""

from __future__ import annotations

from collections.abc import Sequence

from cluster.node.core.archiving.archiver import Archiver
from cluster.node.core.archiving.code_fetcher import ArchivedCodeFetcher
from cluster.node.core.context import CoreContext
from cluster.node.core.deploy.bundles import BundleFetch
from cluster.node.core.deploy.compilations import CompilationExchange


class CodeDistribution:
    """The components that obtain the bundles that this node needs.

    archive_fetcher: fetches the bundles that no peer has. None if the cluster has no archive.
    """

    def __init__(self, context: CoreContext, bundles: BundleFetch, archiver: Archiver | None) -> None:
        self._context = context
        self.bundles = bundles
        self.compilations = CompilationExchange(context)
        self.archive_fetcher = None if archiver is None else ArchivedCodeFetcher(context, archiver.downloads, self._receive)

    def on_analysed(self, code_hash: bytes, now_ms: float) -> None:
        """Handle the completed analysis of a bundle, which the loader can now compile (see
        `cluster.node.core.deploy.analyses`).
        """
        self._context.schedule.tasks_due = True
        self._context.now_ms = now_ms
        self.compilations.compile_analysed(code_hash)

    def is_known(self, code_hash: bytes) -> bool:
        """Whether a deployment, or a checkpoint or history that this node has received, refers to this code."""
        return code_hash in self._context.metadata.codes or code_hash in self._context.programs.named

    @property
    def is_coming(self) -> bool:
        """Whether the code that replicas are waiting for is being compiled, or a connected peer may still supply it."""
        return not self._context.programs.missing or self.bundles.may_get_more(self._context.heartbeat_peers())

    def ask_for_missing(self, now_ms: float) -> None:
        """Request the code that replicas are waiting for, preferably from peers that respond."""
        context = self._context
        peers = context.liveness.reachable(context.connected) or context.connected
        self.bundles.ask(context.programs.missing, sorted(peers), now_ms, context.turn)

    def install(self, part: bytes, earlier: Sequence[bytes]) -> None:
        """Store code that an operator sends. See `BundleFetch.install`."""
        self.bundles.install(part, earlier, self._context.turn.batch)
        self.compilations.retry_apply()

    def _receive(self, code_hash: bytes, bundle: bytes) -> None:
        if self.bundles.receive(self._context.node, code_hash, bundle, self._context.turn.batch):
            self.compilations.retry_apply()

    def find_lost(self) -> list[bytes]:
        """Return the hashes of the code that this node is missing, and that neither its peers nor the archive have supplied."""
        lost = self.bundles.find_lost(self._context.heartbeat_peers())
        return lost if self.archive_fetcher is None else [code for code in lost if code in self.archive_fetcher.overdue]
