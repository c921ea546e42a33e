"""Decides how a document rejoins its space's timeline if the timeline does not list its code.

Code is unlisted if the timeline has forgotten it, a recovery has lost its deployment, or this node's metadata is behind. In the
last two cases it may be newer than listed code, so an upgrade needs one of two proofs:

- A deployment has a higher version, because the version of new code never decreases.
- The timeline is full, it began after the last recovery, and the system shard confirms that this node's copy is current
  (`cluster.node.core.deploy.forgotten_code`).

Invariant: rejoining never drops or resets a field, because no deployment is known to have been checked against that code.
"""

from __future__ import annotations

from cluster.documents.deploy.version_check import keeps_values
from cluster.errors import ApplyHalted, CodeMissing
from cluster.shard.model.code.deployments import Space
from cluster.shard.model.code.program_cache import ProgramCache


class UnlistedCode:
    """One node's knowledge about unlisted code. It gains a few small entries for each such bundle that a leader meets.

    recovered_ms: when the system shard was last recovered or restored, or 0.
    doubted: the spaces and code hashes for which a leader awaits the system shard's confirmation.
    """

    __slots__ = ("_confirmed", "_lossless", "_versions", "doubted", "recovered_ms")

    def __init__(self) -> None:
        self.recovered_ms = 0
        self.doubted: set[tuple[str, bytes]] = set()
        self._confirmed: set[tuple[str, bytes]] = set()
        self._versions: dict[bytes, int] = {}
        self._lossless: dict[tuple[bytes, bytes], bool] = {}
        """Whether an upgrade from the first code to the second keeps all fields."""

    def target(self, space: Space, key: str, code_hash: bytes, programs: ProgramCache, *, directly: bool) -> bytes | None:
        """Return the code at which a document rejoins the timeline, or None if no deployment suits it.

        The result is provisional until both `is_older` and `is_lossless` hold.
        """
        try:
            version = self.version_of(code_hash, programs)
        except (CodeMissing, ApplyHalted):
            return None  # the document cannot be loaded either

        candidates = space.entry_points(key, version, self.recovered_ms)
        if directly:
            candidates = candidates[-1:]
        for target in candidates:
            if (code_hash, target) not in self._lossless:
                try:
                    self._lossless[code_hash, target] = keeps_values(programs.get(code_hash), programs.get(target))
                except (CodeMissing, ApplyHalted):
                    programs.compilations.want(target)
                    return target
            if self._lossless[code_hash, target]:
                return target
        return None

    def version_of(self, code_hash: bytes, programs: ProgramCache) -> int:
        """Return the version of unlisted code. Raises the errors of `ProgramCache.get`."""
        if code_hash not in self._versions:
            self._versions[code_hash] = int(programs.get(code_hash).schema().get("version", 0))
        return self._versions[code_hash]

    def is_older(self, space: Space, code_hash: bytes) -> bool:
        """Whether code that has a `target` is proven to be older than that. If not, the node core asks the system shard."""
        if self._versions[code_hash] < space.version_max or (space.name, code_hash) in self._confirmed:
            return True
        self.doubted.add((space.name, code_hash))
        return False

    def is_lossless(self, code_hash: bytes, target: bytes) -> bool:
        """Whether this node has compared both programs, and found that the target keeps all fields."""
        return self._lossless.get((code_hash, target), False)

    def confirm(self, codes: set[tuple[str, bytes]]) -> None:
        """Record that this node's metadata was current at some time after it began to doubt these codes."""
        self.doubted -= codes
        self._confirmed |= codes

    def timelines_changed(self) -> None:
        """Discard the comparisons, which would otherwise accumulate with every deployment."""
        self._lossless.clear()
