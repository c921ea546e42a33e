"""Divergence reports. The leader that detects a divergence writes a report, and every replica stores it.

A report is open until every voter is confirmed to have the majority's state or the document is frozen. It is then settled.
Every replica keeps open reports, so that a new leader can continue the repair. A replica that was removed from the shard is not
waited for, and its node drops the report. Reports are persisted, so a restart loses neither an open decision nor the warning to
the operator.

Invariant: a document has at most one open report. The latest REPORTS_KEPT settled reports are retained.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping

import msgspec

from cluster.ids import LogIndex, Name, NodeId, ReplicaId, ShardId
from cluster.node.core import node_metadata
from cluster.shard import divergence
from cluster.shard.health import HealthEvent
from cluster.shard.messages.divergence import (
    Divergence,
    EvidenceReply,
    Resolution,
    Side,
    VerdictItem,
)
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.document import decode_head
from cluster.shard.model.entries import CHAIN_MARK_BYTES
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.engine import Batch

REPORTS_KEPT = 100


class DivergenceReports:
    """One node's store of reports about documents whose replicas have diverged. A report is open until it is resolved.

    peers: returns the other replicas of a shard whose nodes are connected.
    equal: for each open report, the replicas that are confirmed to have the majority's state. Only the leader tracks this.
    fresh: whether the next turn should revisit the open reports.
    unsaved: whether the reports have changed since they were persisted.
    news: the reports that this node created or resolved. The node's event loop logs them and clears the list.
    """

    def __init__(self, node: NodeId, peers: Callable[[ShardReplica], dict[ReplicaId, NodeId]]) -> None:
        self._node = node
        self._peers = peers
        self.open: dict[tuple[ShardId, Name], Divergence] = {}
        self.equal: dict[tuple[ShardId, Name], set[ReplicaId]] = {}
        self._settled: list[Divergence] = []
        self._announced: dict[tuple[ShardId, Name], tuple[Resolution, int | None]] = {}
        """The remedy and next epoch with which each open report was last added to `news`."""
        self.fresh = False
        self.unsaved = False
        self.news: list[Divergence] = []

    def restore(self, stored: Iterable[Divergence], replicas: Mapping[ShardId, ShardReplica]) -> None:
        """Load the persisted reports, except open ones for documents that their local replica no longer owns."""
        for report in stored:
            replica = replicas.get(report.shard)
            if report.settled or (replica is not None and replica.cache.owns(*report.name)):
                self.keep(report)
        self.unsaved = False

    def save(self, batch: Batch) -> None:
        """Persist the reports if they have changed.

        Keys in a field's path are omitted, because erasure would not reach them.
        """
        if self.unsaved:
            self.unsaved = False
            reports = [*self._settled, *self.open.values()]
            shortened = [msgspec.structs.replace(each, field=each.field.partition("/")[0]) for each in reports]
            node_metadata.remember_divergence_reports(batch, shortened)

    def all(self) -> list[Divergence]:
        """The open reports, then the settled ones, newest first."""
        return [*self.open.values(), *reversed(self._settled)]

    def list_for_display(self, replica_of: Callable[[Name], ShardReplica | None]) -> Iterator[Divergence]:
        """Like `all`, but for display to operators. Raises StorageDamaged.

        Only a replica of a frozen document knows whether it has been thawed since, so other nodes omit its report.
        """
        for report in self.all():
            if report.remedy is not Resolution.FROZEN:
                yield report
            elif (replica := replica_of(report.name)) is not None:
                yield report if replica.health.damaged else divergence.after_thaw(replica, report)

    def write(
        self,
        replica: ShardReplica,
        name: Name,
        answers: Mapping[ReplicaId, EvidenceReply],
        chains: Mapping[ReplicaId, bytes],
        right: bytes | None,
        remedy: Resolution,
    ) -> Divergence:
        """Build a document's report, or update its open one. Raises DocumentNotReady or StorageDamaged.

        The first differing command changes only if an earlier one is found, or if replicas diverge in another epoch, because a
        repair or freeze applies to the epoch in its report.

        answers: the responses from the other replicas.
        chains: the chains that count toward a majority.
        right: the majority's chain, if there is one.
        """
        nodes = dict(replica.raft.configuration.places)
        sides = divergence.sides_of(chains, nodes)
        good = tuple(sorted(nodes[peer] for peer, chain in chains.items() if chain == right))
        live = replica.cache.get(*name)
        own = live.chain
        misled = right is not None and own != right
        known = self.open.get((replica.id, name))
        differing = [answer for answer in answers.values() if answer.chain != own]
        anew = [answer for answer in differing if not divergence.missed_heal(live, answer)]
        against = min(anew, key=lambda answer: answer.parts_at or math.inf, default=None)
        index = against.parts_at if against is not None else 0
        if known is not None:
            heard = {nodes[peer] for peer in (*chains, *answers)}
            unheard = (Side(side.chain, tuple(node for node in side.nodes if node not in heard)) for side in known.sides)
            sides = (*sides, *(side for side in unheard if side.nodes))
            # The leader at the time of the divergence may be found incorrect only now, under a later leader.
            judged = right is not None and known.leader in {nodes[peer] for peer in chains}
            misled = misled or known.misled or (judged and known.leader not in good)
            if against is None or (known.epoch == live.epoch and 0 < known.index <= (index or known.index)):
                return msgspec.structs.replace(known, remedy=remedy, sides=sides, right=good, misled=misled)
        epoch = live.epoch
        if against is None:  # the report that led to the heal was lost in restarts
            against = min(differing, key=lambda answer: decode_head(answer.record).epoch)
            epoch = decode_head(against.record).epoch
        differs, path = divergence.what_differs(live.record(), against.record)
        log_index = 0
        offset = 0
        channel = ""
        found = divergence.row_at(replica, live.id, live.epoch, index) if index else None
        if found is not None:
            row, row_offset = found
            log_index = row.log_index
            offset = row.offsets[row_offset]
            channel = row.commands[row_offset].channel
            code, answer = divergence.outcome_at(replica, live.id, live.epoch, index)
            mismatches = [
                what for what, other in (("code", code != against.code), ("answer", answer != against.answer)) if other
            ]
            differs = divergence.merge_unique([mismatches, differs])
        differs = differs or ("history",)
        place_at = (replica.id, *name, epoch, index, log_index, offset, channel)
        return Divergence(*place_at, differs, path, sides, good, self._node, misled, remedy, replica.time_ms)

    def open_doubt(
        self, replica: ShardReplica, name: Name, answers: Mapping[ReplicaId, EvidenceReply], own: bytes, turn: ReadyBuilder
    ) -> None:
        """Broadcast an open report as soon as one replica differs, without waiting for the remaining responses.

        If only the leader knew of the divergence and then failed, the incorrect replica could become leader and spread its
        state through snapshots. Raises DocumentNotReady or StorageDamaged.
        """
        members = {peer for peer, _ in replica.raft.configuration.places}
        answers = {sender: answer for sender, answer in answers.items() if sender in members}
        if (replica.id, name) in self.open or all(answer.chain == own for answer in answers.values()):
            return
        chains = {sender: answer.chain for sender, answer in answers.items()} | {replica.replica: own}
        counted = self.first_hand(replica, name, answers, chains)
        self._spread(replica, self.write(replica, name, answers, counted, None, Resolution.WAITING), turn)

    def first_hand(
        self,
        replica: ShardReplica,
        name: Name,
        answers: Mapping[ReplicaId, EvidenceReply],
        chains: Mapping[ReplicaId, bytes],
    ) -> Mapping[ReplicaId, bytes]:
        """Return the chains of the replicas that did not copy another's state after the divergence. Raises StorageDamaged."""
        copied = {sender: answer.copied_through for sender, answer in answers.items()}
        copied[replica.replica] = replica.stored.copied_through
        if not any(copied.values()):
            return chains
        return divergence.first_hand_chains(chains, copied, self.parted_at(replica, name, answers.values()))

    def with_absent_voters(
        self,
        replica: ShardReplica,
        name: Name,
        answers: Mapping[ReplicaId, EvidenceReply],
        counted: Mapping[ReplicaId, bytes],
        chains: Mapping[ReplicaId, bytes],
    ) -> Mapping[ReplicaId, bytes]:
        """Add the chains of unresponsive voters, as far as the open report records them.

        If the report names a majority, its members keep their votes even if they are absent or have since copied the same
        state, so that a decision about a command is final. This holds only while its other members agree, and all other
        replicas differ from them at the same command. If the report names no majority, an absent voter counts for the chain
        that it had, provided that some replica still has that chain.
        """
        known = self.open.get((replica.id, name))
        live = replica.cache.get(*name)
        if known is None or not known.index or not live.uncut_epoch <= known.epoch <= live.epoch:
            return counted

        nodes = dict(replica.raft.configuration.places)
        if not known.right:
            chain_by_node = {node: side.chain for side in known.sides for node in side.nodes}
            away = [
                voter for voter in replica.raft.configuration.voters if voter not in chains and nodes[voter] in chain_by_node
            ]
            held = {chain[:CHAIN_MARK_BYTES]: chain for chain in counted.values()}
            return {
                **counted,
                **{voter: held[chain_by_node[nodes[voter]]] for voter in away if chain_by_node[nodes[voter]] in held},
            }

        agreed = {chain for peer, chain in counted.items() if nodes[peer] in known.right}
        anew = [each for each in answers.values() if each.chain != live.chain and not divergence.missed_heal(live, each)]
        if len(agreed) != 1 or {(live.epoch, each.parts_at) for each in anew} - {(known.epoch, known.index)}:
            return counted
        right = agreed.pop()
        members = [voter for voter in replica.raft.configuration.voters if nodes[voter] in known.right]
        return {**counted, **{voter: right for voter in members if chains.get(voter, right) == right}}

    def parted_at(self, replica: ShardReplica, name: Name, answers: Iterable[EvidenceReply]) -> LogIndex:
        """Return the index of the entry with the first differing command, or 0 if unknown. Raises StorageDamaged."""
        known = self.open.get((replica.id, name))
        if known is not None and known.log_index:
            return LogIndex(known.log_index)
        index = min((answer.parts_at for answer in answers if answer.parts_at), default=0)
        live = replica.cache.get(*name)
        found = divergence.row_at(replica, live.id, live.epoch, index) if index else None
        return LogIndex(found[0].log_index) if found is not None else LogIndex(0)

    def publish(self, replica: ShardReplica, report: Divergence, turn: ReadyBuilder) -> None:
        """Store a report and send it to the other replicas. It is added to `news` if its remedy or next epoch has changed."""
        key = (report.shard, report.name)
        if self._announced.get(key) != (report.remedy, report.next_epoch):
            self._announced[key] = report.remedy, report.next_epoch
            self.news.append(report)
        self._spread(replica, report, turn)

    def _spread(self, replica: ShardReplica, report: Divergence, turn: ReadyBuilder) -> None:
        self.keep(report)
        for peer, node in self._peers(replica).items():
            head = (replica.id, replica.replica, peer, replica.raft.term)
            turn.send_bulk(node, VerdictItem(*head, report, False, b"", []))

    def keep(self, report: Divergence) -> None:
        """Store a report as open or as settled."""
        key = (report.shard, report.name)
        self.unsaved |= report != self.open.get(key)
        if not report.settled:
            self.open[key] = report
            self.fresh = True
            return
        self.open.pop(key, None)
        self.equal.pop(key, None)
        self._announced.pop(key, None)
        earlier = self.end_of(report)
        if earlier is not None and (earlier.found_ms, earlier.remedy) == (report.found_ms, report.remedy):
            self._settled.remove(earlier)
        self._settled.append(report)
        del self._settled[:-REPORTS_KEPT]

    def retry_soon(self) -> None:
        """Revisit the open reports in the next turn, because a shard may have a new leader or a replica may have returned."""
        self.fresh = bool(self.open) or self.fresh

    def seen_equal(self, replica: ShardReplica, name: Name, replicas: Iterable[ReplicaId], turn: ReadyBuilder) -> None:
        """Record that `replicas` have the majority's state, and settle the report once all voters do."""
        report = self.open.get((replica.id, name))
        if report is None:
            return
        equal = self.equal.setdefault((replica.id, name), set())
        equal.update(replicas)
        voters = {*replica.raft.configuration.voters, *replica.raft.committed_configuration.voters}
        if equal >= voters and report.next_epoch is not None:
            self.publish(replica, msgspec.structs.replace(report, remedy=Resolution.HEALED), turn)

    def try_settle(self, replica: ShardReplica, name: Name, turn: ReadyBuilder) -> bool:
        """Settle a report if the replicas that are still incorrect are no longer voters. Returns whether it is settled."""
        if self.equal.get((replica.id, name)):
            self.seen_equal(replica, name, (), turn)
        return (replica.id, name) not in self.open

    def forget(self, shard: ShardId, name: Name) -> None:
        """Drop an open report because this node no longer has a replica of the shard. The other replicas keep it."""
        self.unsaved |= self.open.pop((shard, name), None) is not None
        self.equal.pop((shard, name), None)
        self._announced.pop((shard, name), None)

    def move_to_child(self, replica: ShardReplica, heir: ShardId) -> None:
        """After a split, move the open reports for documents that left to the new shard, if it has a local replica.

        The parent replica is marked healthy again if those documents were its only divergence.
        """
        for (shard, name), report in list(self.open.items()):
            if shard == replica.id and not replica.cache.owns(*name):
                self.forget(shard, name)
                if heir:
                    self.keep(msgspec.structs.replace(report, shard=heir))
            elif shard == replica.id and replica.serves and self.doubts(replica, name):
                replica.cache.unready.hold(name, doubted=True)  # the split reset all comparisons and released their documents
                self.fresh = True
        self.look_at_health(replica)

    def look_at_health(self, replica: ShardReplica) -> None:
        """Clear a replica's `diverged` flag once no open report shows it to be incorrect."""
        if replica.health.diverged and not self.is_outvoted(replica.id):
            replica.note_health(HealthEvent.DIVERGENCE_HEALED)

    def end_of(self, report: Divergence) -> Divergence | None:
        """Return the settled version of a report that another replica still has open, or None if there is none."""
        key = (report.shard, report.name, report.epoch, report.index)
        settled = reversed(self._settled)
        return next((each for each in settled if (each.shard, each.name, each.epoch, each.index) == key), None)

    def taken_over(self, report: Divergence) -> None:
        """Record that this node has installed the majority's state. The report stays open until all voters have it."""
        self.keep(msgspec.structs.replace(report, right=tuple(sorted({*report.right, self._node}))))

    def doubts(self, replica: ShardReplica, name: Name) -> bool:
        """Return whether this leader must hold the document of an open report.

        It must if no majority is known, if the epoch may not have been raised yet, or if this replica was outvoted and has not
        been confirmed correct since.
        """
        report = self.open[(replica.id, name)]
        outvoted = self._node in report.wrong and replica.replica not in self.equal.get((replica.id, name), ())
        return outvoted or not report.right or report.next_epoch is None

    def is_outvoted(self, shard: ShardId) -> bool:
        """Return whether an open report shows that a majority outvoted this node on any document of the shard.

        If no majority ever agreed on a document, no replica counts as incorrect about it.
        """
        return any(
            at == shard and self._node in each.wrong and (bool(each.right) or each.misled)
            for (at, _), each in self.open.items()
        )
