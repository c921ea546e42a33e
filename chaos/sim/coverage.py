"""Counts the rare events that a run has met. A test without a snapshot says nothing about snapshots.

Everything is derived from what nodes write, send and hold. The product has no counters for this.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.history import Call
from chaos.sim.buggify import SITES
from chaos.sim.raft_coverage import PATHS
from cluster.core import frames
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.raft.effects import LEADER
from cluster.raft.messages import Configuration
from cluster.session.operations import Failure, Kind
from cluster.shard.apply.shelving import SHELVES
from cluster.shard.messages.ready import BundleReply, RaftLaneItem, SnapshotClose, SnapshotPull, SnapshotRequest
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.replica import ShardReplica
from cluster.storage import keys
from cluster.storage.engine import Batch, Family

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World


MARKS: dict[str, str] = {
    "aggregates_told": "a client was told what all documents of a space have together",
    "aggregates_told_over_a_split": "the same, and a shard was divided between question and answer",
    "archive_answers_lost": "an object was stored, and its node did not hear so",
    "archive_gaps": "a node had to give up log that the archive lacked",
    "archive_lines_begun": "shards that were recovered without a majority were archived on",
    "archive_names_taken": "the store said that the name of an object was taken",
    "archive_overlaps": "a leader shipped entries that another one had shipped",
    "archive_survivors": "a shard that had lost its majority got entries from the archive",
    "archives_restored": "a new cluster began with the archive of a lost one",
    "answers": "a call was answered with success",
    "access_changed": "an operator changed who is let in",
    "applies_stalled": "a replica waited for code that it did not have",
    "bundles_fetched": "code came from a peer",
    "alarms_released": "alarms that a restored cluster had missed rang when an operator said so",
    "alarms_unpaid": "an alarm waited for a payment, and rang after it",
    "balances_refused": "a client was told that a balance is used up",
    "balances_used_up": "a space that had paid used up its balance, and went on after the next payment",
    "leaders_overloaded": "a leader was asked for three times what it could do",
    "overloads_refused": "it refused commands that would have waited for too long",
    "clients_gathered": "all clients were at one gateway, and spread again",
    "clients_resumed": "a client lost its stream, and went on with its session over the next one",
    "clients_sent_on": "a client was sent to another gateway, and went",
    "clients_gave_up": "a client's time for an operation was up, and the outcome unknown",
    "crowds_moved": "a document with a thousand viewers or more got another leader",
    "crowds_served": "they all saw the last change",
    "cursors_shown": "a viewer was shown a connection's cursor",
    "left_between_leaders": "a viewer ended its watch while the gateway had no leader for it",
    "flows_cancelled": "a flow was cancelled, and cleared up",
    "flows_ended": "a flow came to its end",
    "parts_failed": "a part of a flow failed, and ran again later",
    "guest_calls_compared": "a module of WebAssembly was called again in a fresh instance, and answered the same",
    "guests_trapped": "such a call ended with a trap",
    "gateways_asked": "a client heard nothing, and asked its gateway whether it is there",
    "gateways_left": "a client heard nothing, and went on at another gateway that answered",
    "histories_cut": "old commands of a document were deleted",
    "histories_cut_in_use": "the same, and it was used again: the rest can be run from the record that was kept",
    "damaged_replicas_healed": "a replica was reinstalled from its peers",
    "clusters_grown": "nodes joined, and then the first ones were taken away",
    "clusters_renewed": "all nodes were replaced by new ones at once",
    "clusters_rolled": "all nodes were restarted, one after the other",
    "configurations_rolled_back": "a configuration was in a log and is no more",
    "deletions": "a document was deleted",
    "divergences_found": "a node's replicas of a document were found to differ from others",
    "heals": "a replica raised the epoch of such a document, because another replica was outvoted",
    "divergences_undecided": "such a document was frozen, because a voter was away or had lost what it needs to have a word",
    "elections": "a leader was elected",
    "feeds_told": "a client that follows an aggregate was told of a document",
    "erasures": "a document or its past was erased",
    "files_hung": "a document got a large file",
    "files_copied": "a document began as a copy of one with large files",
    "files_restored": "a new cluster got large files from the archive of a lost one",
    "forks": "a document began as another one was, by hand",
    "events_heard": "a viewer heard what was said in passing",
    "gateways_parted": "a gateway and a leader did not hear each other, while everybody else heard both",
    "given_up_while_away": "a client ended a watch before it was back",
    "handovers_done": "leadership went where it was sent",
    "handovers_failed": "leadership was sent somewhere and went elsewhere, or stayed",
    "handlers_failed": "a handler that was drawn to fail did",
    "healthy_nodes_kept": "nobody took a node for dead that stood still for 2 s or was heard badly",
    "hidden_changes": "a document changed where a viewer could not see it",
    "histories_kept": "each command of each document had to be on some disk in the end, and was",
    "histories_linearizable": "one order of all calls to a ledger was found",
    "histories_undecided": "the search for it gave up",
    "powers_cut": "a node without peers lost its power again and again",
    "connections_flooded": "strangers took all files that a node might open, and it went on",
    "work_counted": "it was counted what nodes do for strangers, windows and pages of history",
    "limits_counted": "a limit counted that an owner had set, until it was taken back",
    "limits_reached": "a handler reached a limit that an owner had set",
    "indexes_searched": "a client found documents by an index, to the last page",
    "installed_equals_replayed": "a state that came as a snapshot was compared with one that came from the log",
    "items_run": "something that a document had sent ran at another one",
    "items_refenced": "the same, and the other one had forgotten its sender or was created again since the last time",
    "joint_configurations_entered": "a replica was in a joint configuration",
    "leader_deaths_with_traffic": "a leader's process ended while clients waited",
    "keys_forgotten": "a call was repeated so late that its answer was forgotten",
    "learners_promoted": "a learner became a voter",
    "leases_held": "a leader held a lease",
    "links_heard": "a document that nobody used was told what another one exports",
    "links_updated": "a document got what another one exports",
    "listings_of_one_page": "a space was listed on one page",
    "listings_of_pages": "a space was listed page by page",
    "logs_compacted": "a log was cut at its old end",
    "logs_truncated": "a log was cut at its new end: its entries lost against another leader's",
    "machines_replaced": "a machine died for good, and a new one took its place",
    "senders_forgotten": "a document forgot others that had sent it something",
    "sums_run": "a document got what several clients had added to a tally at once",
    "shards_divided": "a shard was divided",
    "documents_rolled_back": "a document went back to the code that it had before",
    "documents_shelved": "records of unused documents were left to the archive",
    "documents_unshelved": "a document came back from the archive",
    "moments_compared": "a document as it was earlier came out of the archive, and had been seen so",
    "moves_done": "an operator moved a replica from node to node",
    "nodes_joined": "a new node joined the cluster",
    "nodes_removed": "a node was taken out of the cluster for good",
    "placement_empties": "a node that was drained or decommissioned was emptied by the controller of placement",
    "placement_evens_out": "leaders or replicas were evened out",
    "placement_inherited": "a controller ordered a move in its first plan, after another one",
    "placement_rebuilds": "a dead voter was replaced",
    "placement_takes_back": "a learner was removed because no move needed it any more",
    "recreations": "a document was created again after its deletion",
    "repairs": "a document was changed by hand",
    "repairs_asked": "a damaged replica asked for its state",
    "repeats_in_log": "a command stood in the log twice",
    "replicas_born": "a node was given a replica",
    "replicas_erased": "a node forgot a replica that was removed",
    "replicas_damaged": "a replica found its state damaged",
    "resets": "a viewer was given a whole view again",
    "restarts": "a process started again",
    "rival_leaders": "a leader was elected while another believed that it led",
    "snapshots_installed": "a replica's state was replaced by a snapshot",
    "spaces_deployed_in_parts": "code was deployed in parts while things failed",
    "spaces_deployed_late": "code was deployed while things failed",
    "thaws": "a document that no majority could say what it was went on as one replica had it",
    "told_document_deleted": "a client was told that its document is gone",
    "told_document_exists": "a client was told that the document is there already",
    "told_handler_refused": "a handler refused",
    "told_outcome_unknown": "a client was told that the outcome is unknown",
    "told_position_rewound": "a client was told that history was replaced",
    "told_storage_full": "a client was told that the disk is full",
    "told_unavailable": "a client was told that nothing was changed",
    "told_unknown_document": "a client was told that there is no such document",
    "totals_compared": "what a leader has added up was compared with its documents",
    "transfers_refused": "a chunk of a snapshot was refused",
    "transfers_resumed": "a snapshot's transfer went on where an earlier one had broken off",
    "upgrades": "a document was given new code",
    "messages_of_older_code": "a message ran on newer code than the one it was checked against",
    "versions_deployed": "new code was deployed in the middle",
    "first_views_of_new_code": "somebody asked for a document after a deployment",
    "watches_ended": "a watch ended with its document",
    "windows_full": "a client waited for an acknowledgement before it could send on",
    "zones_lost": "all nodes of a zone died at once",
}
MARKS |= PATHS
MARKS |= {f"site_{name}": f"done at an odd moment: {name.replace('_', ' ')}" for name in SITES}
"""What a sweep should meet: the name of each mark and its meaning. A run may also count other refusals: told_ and the reason.
"""
DISASTER_MARKS = (
    "episodes",
    "majorities_lost",
    "lost_nodes_returned",
    "recoveries",
    "ranges_ceded",
    "commands_halting",
    "commands_interrupted",
    "commands_aborted",
    "isolations",
    "isolations_unsafe",
    "archives_exchanged",
    "archives_verified",
    "clusters_lost",
    "restores",
)
"""The marks of runs with disasters. Their disasters, operator and checkers count them."""


class Coverage(Checker):
    """Counts into `world.marks`. Never raises a Violation."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._held: dict[NodeId, frozenset[ShardId]] = {}
        self._glances: dict[tuple[NodeId, ShardId], tuple[object, ...]] = {}
        self._configurations: dict[tuple[ShardId, ReplicaId], tuple[LogIndex, Configuration]] = {}
        self._handed: dict[ShardId, tuple[ReplicaId, Term, ReplicaId]] = {}
        self._leased: set[tuple[NodeId, ShardId, Term]] = set()
        self._created: set[tuple[str, str]] = set()
        self._generations: dict[tuple[NodeId, ShardId], int] = {}
        self._snapshots: dict[tuple[NodeId, ShardId], int] = {}
        self._damaged: set[tuple[NodeId, ShardId]] = set()
        self._numbered: set[tuple[str, str, bytes, int]] = set()
        self._pulled: set[tuple[NodeId, ShardId, ReplicaId, int]] = set()

    def booted(self, node: SimulatedNode) -> None:
        if node.generation > 1:
            self.world.marks["restarts"] += 1

    def died(self, node: SimulatedNode) -> None:
        """A process ends."""
        if self.world.history.open and any(replica.leads for replica in node.core.replicas.values()):
            self.world.marks["leader_deaths_with_traffic"] += 1

    def turned(self, node: SimulatedNode) -> None:
        leases = node.world.scenario.limits.lease_reads
        for shard, replica in node.core.replicas.items():
            state = replica.raft._state
            leads = state.role is LEADER
            glance = (
                replica.replica,
                leads,
                state.term,
                state.transfer_to,
                state.configurations[-1],
                state.log.snapshot.index,
                replica.cache.generation,
                replica.health.damaged,
            )
            place = (node.name, shard)
            # Handing leadership over is a matter of two replicas: another's turn may have begun or ended it.
            if glance != self._glances.get(place) or state.transfer_to is not None or shard in self._handed:
                self._glances[place] = glance
                self._looked(node, shard, replica)
            if replica.health.stalled:
                self.world.marks["applies_stalled"] += 1
            if leads and leases:
                self._look_for_lease(node, shard, replica)

        held = self._held.get(node.name, frozenset())
        if len(held) != len(node.core.replicas) or held != node.core.replicas.keys():
            now = frozenset(node.core.replicas)
            if held and now - held:
                self.world.marks["replicas_born"] += 1
            if held - now:
                self.world.marks["replicas_erased"] += 1
            self._held[node.name] = now

    def _looked(self, node: SimulatedNode, shard: ShardId, replica: ShardReplica) -> None:
        """The replica's state may have changed since the last look."""
        marks, place = self.world.marks, (node.name, shard)
        generation, snapshot = replica.cache.generation, replica.raft.snapshot.index
        if generation > self._generations.get(place, 0):
            self._generations[place] = generation
            marks["snapshots_installed"] += 1
            self.world.replicas.installed(node, replica)
        if snapshot > self._snapshots.get(place, 0):
            self._snapshots[place] = snapshot
            marks["logs_compacted"] += 1
        if replica.health.damaged:
            if place not in self._damaged:
                self._damaged.add(place)
                marks["replicas_damaged"] += 1
        elif place in self._damaged:
            self._damaged.discard(place)
            marks["damaged_replicas_healed"] += 1
        self._configured(shard, replica)

    def _configured(self, shard: ShardId, replica: ShardReplica) -> None:
        """Count changes of the configuration and of the leader, as this replica knows them."""
        raft, marks = replica.raft, self.world.marks
        index, before = raft.configured_index, self._configurations.get((shard, raft.replica))
        if before is None:
            self._configurations[(shard, raft.replica)] = (index, raft.configuration)
        elif index != before[0]:
            configuration = raft.configuration
            self._configurations[(shard, raft.replica)] = (index, configuration)
            if index < before[0]:
                marks["configurations_rolled_back"] += 1
            if configuration.outgoing:
                marks["joint_configurations_entered"] += 1
            if set(configuration.voters) & set(before[1].learners):
                marks["learners_promoted"] += 1
        to = raft.transferring_to if replica.leads else None
        handed = self._handed.get(shard)
        if handed is None:
            if to is not None:
                self._handed[shard] = (raft.replica, raft.term, to)
        elif replica.leads and raft.term > handed[1]:
            marks["handovers_done" if raft.replica == handed[2] else "handovers_failed"] += 1
            del self._handed[shard]
        elif replica.leads and raft.replica == handed[0] and to is None:
            marks["handovers_failed"] += 1
            del self._handed[shard]

    def _look_for_lease(self, node: SimulatedNode, shard: ShardId, replica: ShardReplica) -> None:
        term = (node.name, shard, replica.raft.term)
        if term not in self._leased and replica.raft.lease_holds(node.clock_ms):
            self._leased.add(term)
            self.world.marks["leases_held"] += 1

    def wrote(self, node: NodeId, batch: Batch) -> None:
        for family, _, value, end in batch.operations:
            if family is Family.LOG and value is None and end is not None and keys.log_entry_index(end) == keys.INDEX_MAX:
                self.world.marks["logs_truncated"] += 1

    def sent_bulk(self, node: SimulatedNode, frame: bytes) -> None:
        """A node sends a frame of the bulk lane."""
        for item in frames.unpack_bulk(frame):
            if type(item) is SnapshotRequest:
                self.world.marks["repairs_asked"] += 1
            elif type(item) is SnapshotClose and not item.done:
                self.world.marks["transfers_refused"] += 1
            elif type(item) is BundleReply and item.bundle:
                self.world.marks["bundles_fetched"] += 1

    def sent_other(self, node: SimulatedNode, item: RaftLaneItem) -> None:
        """A node sends an item of the Raft lane that is not a Raft message."""
        if type(item) is SnapshotPull:
            transfer = (node.name, item.shard, item.receiver, item.transfer)
            if item.after and transfer not in self._pulled:
                self.world.marks["transfers_resumed"] += 1
            self._pulled.add(transfer)

    def entry_committed(self, commands: list[LogCommand]) -> None:
        for command in commands:
            if command.kind in SHELVES:
                shelved = command.kind == CommandKind.SHELVE
                self.world.marks["documents_shelved" if shelved else "documents_unshelved"] += 1
            if command.session:
                name = (command.space, command.key, command.session, command.sequence)
                if name in self._numbered:
                    self.world.marks["repeats_in_log"] += 1
                self._numbered.add(name)

    def answered(self, call: Call) -> None:
        assert call.reply is not None
        failure = call.reply.failure
        if failure is None:
            self.world.marks["answers"] += 1
            if call.kind is Kind.DELETE:
                self.world.marks["deletions"] += 1
            elif call.kind is Kind.CREATE:
                if call.name in self._created:
                    self.world.marks["recreations"] += 1
                self._created.add(call.name)
        else:
            self.world.marks[f"told_{failure.reason.lower()}"] += 1
            if call.gave_up and failure.applied == "unknown":
                self.world.marks["clients_gave_up"] += 1

    def ended(self, client: str, watch: int, failure: Failure) -> None:
        self.world.marks["watches_ended"] += 1
