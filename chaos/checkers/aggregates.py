"""Checks aggregates and indexes over the documents of a space.

A leader's index has the current value of each document whose changes it has processed. A query result counts each document
once, with a value that it had at some time since the query began, and includes every document that is known to exist.

A client that pages through an index finds each unmodified document exactly once, in sort order. A search finds only the
caller's documents that match, and in a ranked index the best matches first.

A deployment that affects no export upgrades no idle document.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import msgspec

from chaos.checkers.checker import WorkloadChecker
from chaos.checkers.history import Call, Name
from chaos.checkers.violation import Violation
from cluster.documents import canonical_json
from cluster.documents.views.contributions import Contribution
from cluster.errors import StorageError
from cluster.errors.obstacles import DocumentNotReady
from cluster.foundation.session.operations import Counted, Kind
from cluster.ids import DocumentId, ShardId
from cluster.shard.model.document import LiveDocument, decode_record
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.replica import ShardReplica

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

SPACE = "score"
WEIGHED = "Scores.weighed"
"""A ranked index of two fields. If a match's number is 1 modulo 3, its title has a searched word. If 2, its title is exact."""
SEARCHED = {"Scores.searched": {"text": "score ev*"}, WEIGHED: {"words": "score ev*"}}
"""The filter of every query on these indexes. It matches the documents with an even number."""
AGGREGATE = "Scores"


class Aggregates(WorkloadChecker):
    """A checker for aggregates.

    It compares the indexes of shard leaders with their documents, and query results with the acknowledged writes.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._counted = any(work.space == SPACE for work in world.scenario.work)
        self.names: dict[Name, None] = {}
        self.may_omit = False
        """Whether results may omit documents, because a wider aggregate was deployed."""
        self.idle: set[str] = set()
        """The keys of the documents that have no reason to be upgraded."""
        self._floors: dict[int, dict[str, int]] = {}
        """For each query: the documents that the result must include, with a lower bound for each value."""
        self._divided: dict[int, int] = {}
        """For each query: the number of shard splits before it began."""
        self._compared: dict[ShardId, tuple[Any, ...]] = {}
        """For each shard: the state that was last compared, to skip repeated comparisons."""

    def entry_committed(self, commands: list[LogCommand]) -> None:
        for command in commands if self._counted else ():
            if command.space == SPACE:
                self.names[(SPACE, command.key)] = None
                if command.kind == CommandKind.UPGRADE and command.key in self.idle:
                    raise Violation("aggregates", f"a deployment that affects no export upgraded the idle {command.key}")

    def expect_idle(self, code_hash: bytes) -> None:
        """Forbid upgrades of the documents that have this code and no viewers."""
        leaders = [replica for node in self.world.running() for replica in node.core.replicas.values() if replica.serves]
        for replica in leaders:
            for name in self.names:
                if replica.cache.owns(*name) and name not in replica.fanout.documents:
                    with suppress(StorageError):
                        found = replica.cache.peek_metadata(*name) or replica.cache.read_checkpoint(DocumentId(*name))
                        if found and (decode_record(found) if isinstance(found, bytes) else found).code_hash == code_hash:
                            self.idle.add(name[1])

    # -- leaders -----------------------------------------------------------------------------------------------------

    def turned(self, node: SimulatedNode) -> None:
        """Check the index of each shard for which the node answers queries."""
        for replica in node.core.replicas.values() if self._counted else ():
            if replica.reader.totals is not None and replica.serves:
                with suppress(DocumentNotReady, StorageError):
                    self._check(replica)

    def _check(self, replica: ShardReplica) -> None:
        cache = replica.cache
        totals = replica.reader.totals
        assert totals is not None
        state, progress = totals._by_space.get(SPACE), cache.indexer.progress.get(SPACE)
        if state is None or state.outdated is None or progress is None or progress.after is not None:
            return  # the leader must not serve this index, which `answered` verifies
        compared = (state, replica.applied, len(cache.unready.busy), len(state.changed))
        if self._compared.get(replica.id) == compared:
            return
        self._compared[replica.id] = compared

        for name in sorted(self.names):
            if cache.owns(*name) and name[1] not in state.changed:
                entry = cache.indexer.store(SPACE).entry(name[1])
                if name in cache.unready.busy:
                    continue  # it is compared when its run ends
                expected = _contribution_of(cache.peek(*name) or cache._load(DocumentId(*name)), replica)
                if entry.parts.get(AGGREGATE) != expected and entry.code_hash not in progress.lacking:
                    what = f"the leader of shard {replica.id} serves {entry} at index {replica.applied}"
                    raise Violation("aggregates", f"{what}, but {name[1]} contributes {expected}")
        self.world.marks["totals_compared"] += 1

    # -- clients -----------------------------------------------------------------------------------------------------

    def asked(self, call: Call) -> None:
        """Record the acknowledged writes that the result of a new query must reflect."""
        if call.kind is not Kind.QUERY or call.name[0] != SPACE:
            return
        self._floors[call.number] = self.acknowledged()
        self._divided[call.number] = self.world.marks["shards_divided"]

    def acknowledged(self) -> dict[str, int]:
        """Return the highest acknowledged number of each document that no client has tried to delete."""
        calls = [other for other in self.world.history.calls if other.name[0] == SPACE]
        doubtful = {other.name for other in calls if other.kind is Kind.DELETE}
        floors: dict[str, int] = {}
        for other in calls:
            if other.kind is Kind.SEND and other.ok and other.name not in doubtful:
                number = msgspec.json.decode(other.payload)["number"]
                floors[other.name[1]] = max(floors.get(other.name[1], 0), number)
        return floors

    def answered(self, call: Call) -> None:
        if call.kind is not Kind.QUERY or call.name[0] != SPACE or call.payload or not call.ok:
            return
        assert call.reply is not None
        counted = msgspec.json.decode(call.reply.payload, type=Counted)
        if counted.left_out:
            raise Violation("aggregates", f"{call.client} received an aggregate that omits {counted.left_out} documents")
        value = counted.value
        numbers: dict[str, int] = value["numbers"]
        self.world.marks["aggregates_told"] += 1
        if self._divided[call.number] < self.world.marks["shards_divided"]:
            self.world.marks["aggregates_told_over_a_split"] += 1
        if any(times != 1 for times in value["times"].values()):
            raise Violation("aggregates", f"{call.client} received an aggregate that counts documents twice: {value}")
        doubtful = {other.name[1] for other in self.world.history.calls if other.kind is Kind.DELETE}
        for key, floor in self._floors[call.number].items():
            if numbers.get(key, 0) < floor and key not in doubtful:
                raise Violation(
                    "aggregates",
                    f"stale aggregate: {key} had {floor} before the query of {call.client}, which returned {numbers}",
                )
        best = sorted(((number, key) for key, number in numbers.items()), reverse=True)[:2]
        reported = [(row["value"]["number"], row["document"]) for row in value["best"]]
        least = min(numbers.values(), default=None)
        if (value["total"], value["least"]) != (sum(numbers.values()), least) or reported != best:
            raise Violation("aggregates", f"{call.client} received an inconsistent aggregate: {value}")

    def found(self, call: Call, principal: str, rows: list[dict[str, Any]]) -> None:
        """Check a complete scan of an index. rows: the `Found.rows` of all pages."""
        self.world.marks["indexes_searched"] += 1
        places = [(row["value"]["number"], row["document"]) for row in rows]
        if places != in_order(call.channel, places, reverse=msgspec.json.decode(call.payload)["reverse"]):
            raise Violation(
                "aggregates", f"{call.client} received an index page with unordered or duplicate documents: {places}"
            )
        if not all(finds(call.channel, principal, row["value"]) for row in rows):
            raise Violation("aggregates", f"{principal} received index rows that its query excludes: {rows}")
        for key, number, owner in self._still(call):
            times = [each[1] for each in places].count(key)
            is_expected = finds(call.channel, principal, {"number": number, "owner": owner})
            if times != is_expected or (times and (number, key) not in places):
                raise Violation(
                    "aggregates",
                    f"{key}, owned by {owner}, had the value {number} throughout the query, but {principal} received {places}",
                )

    def _still(self, call: Call) -> Iterator[tuple[str, int, str]]:
        """The key, number and owner of each document whose writes were all acknowledged before the call began."""
        changes: dict[str, list[Call]] = {}
        for other in self.world.history.calls:
            if other.name[0] == SPACE and other.kind in (Kind.CREATE, Kind.SEND, Kind.DELETE):
                changes.setdefault(other.name[1], []).append(other)
        for key, calls in changes.items():
            numbers = [msgspec.json.decode(each.payload)["number"] for each in calls if each.kind is Kind.SEND]
            created = [each for each in calls if each.kind is Kind.CREATE]
            before = all(each.ok and each.ended_ms is not None and each.ended_ms < call.began_ms for each in calls)
            if before and numbers and len(created) == 1 and len(created) + len(numbers) == len(calls):
                yield key, max(numbers), self.world.principals[created[0].client]


def finds(index: str, principal: str, score: dict[str, Any]) -> bool:
    """Whether a principal's query on an index includes a document with this number and owner."""
    if index in SEARCHED and score["number"] % 2:
        return False
    return index == "Scores.ranked" or score["owner"] == principal


def in_order(index: str, places: list[tuple[int, str]], *, reverse: bool) -> list[tuple[int, str]]:
    """The distinct pairs of number and key, in the order in which a query on an index returns them."""
    ordered = sorted(set(places), reverse=reverse)
    if index == WEIGHED:
        ordered.sort(key=lambda place: -(place[0] % 3))
    return ordered


def _contribution_of(live: LiveDocument, replica: ShardReplica) -> Contribution | None:
    """Derive what a document contributes from its current state."""
    exports = None if live.instance is None else live.instance.exports
    shown = live.shown if exports is None else exports.shown()
    if not shown:
        return None
    program = live.program or replica.services.programs.get(live.code_hash)  # a cold document has none
    return program.aggregates[AGGREGATE].contribution(live.id.key, canonical_json.decode(shown))
