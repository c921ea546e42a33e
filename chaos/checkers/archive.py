"""Checks that the archive holds exactly the committed entries, each at the right index.

A node truncates its log only up to the last archived entry. During a long outage of the object store, a node may drop
unarchived entries, which leaves a gap in the archive. No other gap is allowed, even across leader changes.

Code is archived before the commands that reference it, unless the node has waited `CODE_PATIENCE_MS` for it.
An archived erasure has a marker, which a restore needs if the log entry is lost.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers import erasures
from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.ids import NodeId, ReplicaId, ShardId
from cluster.node.core.archiving.logs import CODE_PATIENCE_MS
from cluster.raft.configuration import TAG
from cluster.raft.messages import Run
from cluster.shard.apply.kinds import NEED_CODE
from cluster.shard.archive.bases import decode_records
from cluster.shard.archive.erasure_markers import parse_erased_name
from cluster.shard.archive.logs import LogPart, decode_log
from cluster.shard.archive.names import BASES, CODE, ERASED, LOGS, PACKS, parse_base_name, parse_log_name
from cluster.shard.archive_progress import ArchiveProgress
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.replica import ShardReplica
from cluster.shard.system.program import SYSTEM_CODE

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

_CONFIGURATION = bytes([TAG])
ReplicaKey = tuple[NodeId, ShardId, ReplicaId]


class Archive(Checker):
    """A checker that compares each new archive object with the committed log, and detects premature log truncation.

    recovered: whether a node was recovered from quorum loss (`chaos.sim.restoring`).
    gaps: for each shard, the indexes of the log entries that were dropped before a leader could archive them.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.archive is not None
        self.recovered = False
        self.gaps: dict[ShardId, set[int]] = {}
        self._there: dict[ShardId, set[int]] = {}
        """For each shard: the archived entries."""
        self._given_up: dict[ShardId, set[int]] = {}
        """Unarchived entries that a node truncated because it had reached its retention limit."""
        self._starts: dict[ReplicaKey, tuple[int, int]] = {}
        """For each replica: the start of its log and the generation of its checkpoints."""
        self._released: set[ReplicaKey] = set()
        """Replicas that could drop unarchived entries after their last turn. A restart clears the node's own flag."""
        self._released_once: set[ShardId] = set()
        self._claims: dict[tuple[NodeId, ShardId], ArchiveProgress] = {}
        """For each replica: the archiving progress that was checked last."""
        self._codes = {SYSTEM_CODE}
        """The code that is available to a restore."""
        self._needed_ms: dict[bytes, dict[NodeId, float]] = {}
        """When a command that needs unarchived code was first committed, by each node's clock, because some clocks run fast."""

    # -- archive objects ---------------------------------------------------------------------------------------------

    def entry_committed(self, commands: list[LogCommand]) -> None:
        for code in self._lacking_code(commands):
            if code not in self._needed_ms:
                self._needed_ms[code] = {name: node.clock_ms for name, node in self.world.nodes.items()}

    def stored(self, name: str, body: bytes) -> None:
        """Check an object that was just written to the store."""
        if name.startswith(LOGS):
            for part, runs in decode_log(name, body, ""):
                self._shipped(name, part, runs)
        elif name.startswith(CODE):
            self._codes.add(bytes.fromhex(name.removeprefix(CODE)))
        elif name.startswith(PACKS):
            self.world.offloading.stored(name, body)
        elif name.startswith(BASES) and not name.endswith("/end"):
            base = parse_base_name(name)
            assert base is not None, name
            self.world.replicas.archived(name, base.shard, decode_records(body, "", base, int(name.rpartition("/")[2])))

    def _shipped(self, name: str, part: LogPart, runs: list[Run]) -> None:
        committed = self.world.consensus.committed.get(part.shard, {})
        there = self._there.setdefault(part.shard, set())
        if part.recovered:
            if self.recovered:
                return  # commits after the recovery are not observed
            raise Violation("archive", f"{name} marks shard {part.shard} as recovered, but it never was")
        for run in runs:
            for index, payload in enumerate(run.payloads, run.first_index):
                if index not in committed:
                    raise Violation("archive", f"{name} contains the uncommitted entry {index} of shard {part.shard}")
                term, known = committed[index]
                if (run.term, payload) != (term, b"" if known[:1] == _CONFIGURATION else known):
                    raise Violation(
                        "archive", f"entry {index} of shard {part.shard} in {name} differs from the committed entry"
                    )
                for code in self._lacking_code(self.world.consensus.commands[(part.shard, index)]):
                    self._check_patience(name, code)
        if runs and part.first in there:
            self.world.marks["archive_overlaps"] += 1
        begins = min(committed, default=part.first)  # a shard that was just split off has committed nothing
        skipped = set(range(max(there, default=begins - 1) + 1, part.first))
        if skipped:
            if not skipped <= self._given_up.get(part.shard, set()):
                raise Violation("archive", f"{name} skips {_span(skipped)} of shard {part.shard}, which no replica abandoned")
            self.world.marks["archive_gaps"] += 1
            self.gaps.setdefault(part.shard, set()).update(skipped)
        there.update(range(part.first, part.last + 1))

    def _lacking_code(self, commands: list[LogCommand]) -> list[bytes]:
        return [each.code_hash for each in commands if each.kind in NEED_CODE and each.code_hash not in self._codes]

    def _check_patience(self, name: str, code: bytes) -> None:
        """Check that a node waited long enough before it archived commands without their code."""
        if self.recovered:
            return  # the recovered node runs on a separate clock
        log = parse_log_name(name)
        assert log is not None, name
        waited_ms = self.world.nodes[log.node].clock_ms - self._needed_ms[code][log.node]
        if waited_ms < CODE_PATIENCE_MS:
            raise Violation(
                "archive", f"{name} was archived without the code {code.hex()[:12]}, after waiting only {waited_ms:.0f} ms"
            )

    # -- reported progress -------------------------------------------------------------------------------------------

    def turned(self, node: SimulatedNode) -> None:
        """Check a replica's archiving progress whenever it changes, because the next base would hide a mistake."""
        for shard, replica in node.core.replicas.items():
            if replica.archive is None or replica.archive.archived is self._claims.get((node.name, shard)):
                continue
            claim = self._claims[node.name, shard] = replica.archive.archived
            if claim.base and (lacking := set(range(claim.base + 1, claim.through + 1)) - self._there.get(shard, set())):
                raise Violation(
                    "archive", f"{node.name} does not report that the archive is missing {_span(lacking)} of shard {shard}"
                )

    # -- log retention -----------------------------------------------------------------------------------------------

    def applied(self, node: SimulatedNode) -> None:
        for shard, replica in node.core.replicas.items():
            place = (node.name, shard, replica.replica)
            released = replica.archive is not None and replica.archive.released
            start, before = (replica.raft.snapshot.index, replica.cache.generation), self._starts.get(place)
            if start != before:
                self._starts[place] = start
                if before is not None and before[1] == start[1]:
                    self._cut(place, range(before[0] + 1, start[0] + 1), released or place in self._released)
                elif shard in self._released_once:  # a snapshot, possibly from a leader that dropped unarchived entries
                    self._cut(place, range(1, start[0] + 1), released=True)
            if released is not (place in self._released):
                self._released ^= {place}
                self._released_once.add(shard)

    def _cut(self, place: ReplicaKey, cut: range, released: bool) -> None:
        """Check a log truncation. released: whether the retention limit allowed the replica to drop unarchived entries."""
        node, shard, _ = place
        lacking = set(cut) - self._there.get(shard, set()) - self.gaps.get(shard, set())
        if lacking and not released:
            raise Violation("archive", f"{node} truncated {_span(lacking)} of shard {shard}, which the archive does not have")
        self._given_up.setdefault(shard, set()).update(lacking)

    # -- end of the run ----------------------------------------------------------------------------------------------

    def behind(self) -> list[str]:
        """The data that is not archived yet: entries, and a base for each shard that has none after a gap."""
        led = [replica for node in self.world.running() for replica in node.core.replicas.values() if replica.serves]
        return [f"the archive is missing {lacks} of shard {each.id}" for each in led if (lacks := _lacking(each))]

    def finished(self) -> None:
        """Check that every committed entry is archived, except in known gaps."""
        for shard, committed in self.world.consensus.committed.items():
            lacking = committed.keys() - self._there.get(shard, set()) - self.gaps.get(shard, set())
            if lacking:
                raise Violation("archive", f"{_span(lacking)} of shard {shard} were never archived")
        for node in self.world.running():
            for replica in node.core.replicas.values():
                if replica.serves and replica.archive is not None and replica.archive.released:
                    raise Violation("archive", f"{node.name} still discards the unarchived log of shard {replica.id}")
        for key in self.world.erased.secrets:
            self._check_marker(key)

    def _check_marker(self, key: str) -> None:
        """Check that an acknowledged erasure has a marker. Retries may have logged it several times."""
        logged = {
            place
            for place, commands in self.world.consensus.commands.items()
            if any((each.kind, each.space, each.key) == (CommandKind.ERASE, erasures.SPACE, key) for each in commands)
        }
        if any(shard in self._released_once for shard, _ in logged):
            return  # the entry may have been dropped before its marker was uploaded
        markers = map(parse_erased_name, self.world.archiving.store.names(ERASED))
        if not any(marker is not None and (marker.shard, marker.entry) in logged for marker in markers):
            raise Violation("archive", f"the erasure of {erasures.SPACE}/{key} has no marker")


def _lacking(replica: ShardReplica) -> str:
    """Describe the data that a leader has not archived yet. Empty if there is none."""
    assert replica.archive is not None, "every replica of a cluster with an archive keeps its log for it"
    through = replica.archive.archived.through
    if through < replica.applied:
        return _span({through + 1, replica.applied})
    # No base can be taken while a divergence is unresolved.
    based = replica.archive.archived.base or replica.cache.unready.doubts.documents
    return "" if based else "a base"


def _span(indexes: set[int]) -> str:
    return f"entries {min(indexes)} to {max(indexes)}"
