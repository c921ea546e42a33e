"""Counts the rare events (coverage marks) that a run reaches. A run without a snapshot proves nothing about snapshots.

The counts are derived from the nodes' writes, messages and state. Production code has no counters for this purpose.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.history import Call
from chaos.sim.buggify import SITES
from chaos.sim.raft_coverage import PATHS
from cluster.foundation.session.operations import Failure, Kind
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.node.core.peers import frames
from cluster.raft.effects import LEADER
from cluster.raft.messages import Configuration
from cluster.shard.apply.cold_storage import COLD_STORAGE_KINDS
from cluster.shard.messages.ready import BundleReply, RaftLaneItem, SnapshotClose, SnapshotPull, SnapshotRequest
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.replica import ShardReplica
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World


MARKS: dict[str, str] = {
    "aggregates_told": "a client received the result of an aggregate query",
    "aggregates_told_over_a_split": "a shard split during an aggregate query",
    "archive_answers_lost": "an object was stored, but the store's response was lost",
    "archive_gaps": "a node had to drop log entries that were not archived",
    "archive_lines_begun": "archiving resumed for shards that were recovered from quorum loss",
    "archive_names_taken": "the store reported that an object name already exists",
    "archive_overlaps": "a leader archived entries that another leader had already archived",
    "archive_survivors": "a shard that had lost its quorum recovered entries from the archive",
    "archives_restored": "a new cluster was restored from the archive of a lost one",
    "answers": "a call succeeded",
    "access_changed": "an operator changed the access settings",
    "applies_stalled": "a replica waited for code that it did not have",
    "bundles_fetched": "a node fetched code from a peer",
    "alarms_released": "an operator released the alarms that a restored cluster had missed",
    "alarms_unpaid": "an alarm waited for a payment and fired after it",
    "balances_refused": "a request was rejected because a balance was exhausted",
    "balances_used_up": "a space exhausted its balance and resumed after the next payment",
    "log_budgets_reached": "the logs of a node exceeded their budget in bytes",
    "leaders_overloaded": "a leader was offered three times its capacity",
    "overloads_refused": "an overloaded leader rejected commands that would have waited too long",
    "pages_steered": "a page was sent to the leader of its room",
    "clients_gathered": "all clients connected to one gateway and were rebalanced",
    "clients_resumed": "a client lost its stream and resumed its session on a new one",
    "clients_sent_on": "a client followed a redirect to another gateway",
    "clients_gave_up": "an operation timed out at the client with an unknown outcome",
    "crowds_moved": "a document with at least a thousand viewers changed its leader",
    "crowds_served": "at least a thousand viewers of a document all saw its last change",
    "cursors_shown": "a viewer received a connection's cursor",
    "left_between_leaders": "a viewer closed its watch during a leader failover",
    "flows_cancelled": "a flow was cancelled and ran its cleanup",
    "flows_ended": "a flow finished",
    "parts_failed": "a segment of a flow failed and was retried",
    "guest_calls_compared": "a WebAssembly call was repeated in a fresh instance with the same result",
    "guests_trapped": "a WebAssembly call ended with a trap",
    "gateways_asked": "a client probed a silent gateway",
    "gateways_left": "a client failed over from a silent gateway to a responsive one",
    "histories_cut": "old commands of a document were deleted",
    "histories_cut_in_use": "a document's truncated history had later commands, replayable from the retained checkpoint",
    "damaged_replicas_healed": "a corrupt replica was rebuilt from its peers",
    "clusters_grown": "nodes joined, and then original nodes were removed",
    "clusters_renewed": "all nodes were replaced concurrently",
    "clusters_rolled": "a rolling restart completed",
    "configurations_rolled_back": "a configuration entry was truncated from a log",
    "deletions": "a document was deleted",
    "deliveries_failed": "a gateway raised an exception during a delivery",
    "divergences_found": "replicas of a document were found to have diverged",
    "heals": "a diverged document got a new epoch because a replica was outvoted",
    "divergences_undecided": "a diverged document was frozen because a voter was down or could not vote on its state",
    "elections": "a leader was elected",
    "reads_paused": "a gate, policy or view paused while its shard went on",
    "validations_paused": "the leader paused the validation of a large message",
    "commands_paused": "a command paused while its shard went on",
    "loads_paused": "the load of a document paused",
    "feeds_told": "a feed delivered a document's change to a client",
    "erasures": "a document or its history was erased",
    "users_identified": "users presented verified claims while nodes crashed",
    "roles_restored": "a document with expired roles was restored and forked while nodes crashed",
    "guests_adopted": "guests were admitted, locked out and adopted while nodes crashed",
    "scopes_revoked": "agents lost access to a scoped index during crashes and partitions",
    "webhooks_redelivered": "webhooks were refused, accepted and redelivered while nodes crashed",
    "spaces_deleted": "erased keys were purged and reused, and then all spaces were deleted",
    "documents_expired": "documents expired and deleted themselves while nodes crashed",
    "clocks_changed": "cron alarms fired across both daylight saving transitions while nodes crashed",
    "files_hung": "a large file was attached to a document",
    "files_copied": "a document with large files was copied",
    "files_restored": "a new cluster restored large files from the archive of a lost one",
    "forks": "an operator forked a document",
    "events_heard": "a viewer received an ephemeral event",
    "gateways_parted": "a gateway was partitioned from a leader while other nodes reached both",
    "commits_timed": "a leader's commits were timed with unequal links and disks",
    "lanes_broken": "each lane from a leader to a gateway broke while a viewer wrote",
    "paths_slowed": "slow disks, a pause or thin links delayed a large entry",
    "bursts_overtaken": "a small write overtook a burst on a thin link",
    "connections_forgotten": "a firewall forgot open connections",
    "large_packets_dropped": "a leader's links dropped large packets",
    "given_up_while_away": "a client closed a watch while it was disconnected",
    "handovers_done": "a leadership transfer succeeded",
    "handovers_failed": "a leadership transfer was aborted, or another replica won",
    "handlers_failed": "a handler failed on purpose",
    "healthy_nodes_kept": "no node was declared dead despite a 2 s pause and packet loss",
    "hidden_changes": "a change to a document was invisible to a viewer",
    "histories_kept": "every document's complete history was required at the end, and was found on some disk",
    "histories_linearizable": "the calls to a ledger were shown to be linearizable",
    "histories_undecided": "the linearizability search gave up",
    "powers_cut": "a single-node cluster lost power repeatedly",
    "connections_flooded": "a node survived a connection flood that reached its file descriptor limit",
    "work_counted": "the work for unauthorized messages, windows and history pages was counted",
    "limits_counted": "a limit that an owner had set was enforced until it was reverted",
    "limits_reached": "a handler reached a limit that an owner had set",
    "index_builds_interrupted": "a process ended while it built an index",
    "indexes_built": "a replica completed the build of an index",
    "indexes_compared": "a replica's whole index was compared with one rebuilt from its checkpoints",
    "indexes_discarded": "a replica discarded its indexes, after corruption or a recovery",
    "indexes_lacked_code": "a replica indexed a document before it had the code",
    "indexes_split": "a split narrowed a replica's index",
    "indexes_searched": "a client scanned an index to its last page",
    "installed_equals_replayed": "a state from a snapshot was compared with a state from the log",
    "items_run": "a message from one document ran at another",
    "items_refenced": "a message ran at a document that had evicted its sender or was recreated since the previous message",
    "joint_configurations_entered": "a replica was in a joint configuration",
    "leader_deaths_with_traffic": "a leader's process ended while calls were pending",
    "calls_renumbered": "a document refused a gateway's number, so the call took another",
    "keys_forgotten": "a call was retried after its idempotency key was evicted",
    "learners_promoted": "a learner became a voter",
    "leases_held": "a leader held a lease",
    "links_heard": "an idle document received a link update",
    "links_shared": "only a shared watch confirmed a copy that an aggregate counts",
    "links_updated": "a document received a link update",
    "listings_of_one_page": "a space was listed on one page",
    "listings_of_pages": "a space was listed page by page",
    "logs_compacted": "a log was compacted",
    "logs_truncated": "a log's tail was truncated because it conflicted with another leader's entries",
    "machines_replaced": "a machine died permanently and was replaced",
    "senders_forgotten": "a document evicted senders from its deduplication table",
    "sums_run": "a document received coalesced increments of a tally",
    "shards_divided": "a shard was split",
    "documents_rolled_back": "a document was rolled back to its previous code",
    "reads_of_hidden_fields": "a document was read after a deployment had hidden one of its fields",
    "spaces_restamped": "an upgrade was finished while code of an earlier release was in use",
    "documents_suspended": "a document was suspended, because it could not leave the code of an earlier release",
    "renames_rolled_back": "a version that renames fields was rolled back",
    "documents_offloaded": "idle documents were offloaded to the archive",
    "documents_reloaded": "a cold document was loaded from the archive",
    "moments_compared": "a document restored to an earlier point in time matched its observed state",
    "moves_done": "an operator moved a replica to another node",
    "nodes_joined": "a new node joined the cluster",
    "nodes_removed": "a node was permanently removed from the cluster",
    "placement_empties": "the placement controller emptied a drained or decommissioned node",
    "placement_evens_out": "leaders or replicas were rebalanced",
    "placement_inherited": "a controller that took over from another ordered a move in its first plan",
    "placement_rebuilds": "a dead voter was replaced",
    "placement_takes_back": "a learner was removed because no move needed it any more",
    "recreations": "a document was created again after its deletion",
    "repairs": "an operator repaired a document",
    "repairs_asked": "a corrupt replica requested a snapshot",
    "repeats_in_log": "a command appeared in the log twice",
    "replicas_born": "a replica was created on a node",
    "replicas_erased": "a node deleted a replica that was removed",
    "replicas_damaged": "a replica detected corruption in its state",
    "resets": "a viewer received a full view again",
    "restarts": "a process restarted",
    "rival_leaders": "a leader was elected while another still acted as leader",
    "snapshots_installed": "a replica's state was replaced by a snapshot",
    "states_restored": "an operator restored a document's state, which started a new epoch",
    "spaces_deployed_in_parts": "code was deployed in chunks during faults",
    "spaces_deployed_late": "code was deployed during faults",
    "thaws": "a frozen document was thawed with the state of one replica",
    "told_document_deleted": "a request failed because its document was deleted",
    "told_document_exists": "a request failed because its document already existed",
    "told_handler_refused": "a handler refused a message",
    "told_outcome_unknown": "a request ended with an unknown outcome",
    "told_position_rewound": "a request failed because the document's history was replaced",
    "told_storage_full": "a request failed because a disk was full",
    "told_unavailable": "a request failed as unavailable, without any effect",
    "told_unknown_document": "a request failed because its document did not exist",
    "totals_compared": "a leader's index was compared with its documents in memory",
    "transfers_refused": "a snapshot chunk was rejected",
    "transfers_resumed": "an interrupted snapshot transfer was resumed",
    "upgrades": "a document was upgraded to new code",
    "messages_of_older_code": "a message ran on newer code than the one it was checked against",
    "versions_deployed": "a new code version was deployed during the run",
    "first_views_of_new_code": "a client read or watched a document after a deployment",
    "watches_ended": "a watch ended with its document",
    "windows_full": "a client's send window was full",
    "zones_lost": "all nodes of a zone died simultaneously",
}
ROLE_MARKS = {
    "tickets_moved": "a ticket was moved to another organization",
    "verdicts_admitted": "another document's policy admitted an agent",
    "verdicts_denied": "another document's policy denied an agent",
    "verdicts_ended_watches": "an agent lost an open page",
    "verdicts_in_grace": "a removed agent was admitted for more than a tenth of the bound",
    "verdicts_missing": "a gate or a field's policy ran without its viewer's verdict",
    "verdicts_of_answers": "another document's policy admitted the answer to an ask",
    "verdicts_of_creations": "a constructor admitted an agent by another document's policy",
    "verdicts_restarted_watches": "an agent received a full view at the position that she had",
}
MARKS |= ROLE_MARKS | PATHS
MARKS |= {f"site_{name}": f"a BUGGIFY site fired: {name.replace('_', ' ')}" for name in SITES}
"""The marks that a sweep should reach, with their descriptions. A run may also count other errors, as `told_<reason>`."""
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
"""The marks of runs with disasters, which are counted by the disasters, the operator and the checkers of those runs."""


class Coverage(Checker):
    """An observer that counts rare events, such as snapshots and failovers, in `world.marks`. It never raises a Violation."""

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
        """Count the death of a leader while calls are pending."""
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
            # A leadership transfer involves two replicas, so the other replica's turn may have started or ended it.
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
        """Count the changes in a replica's state since it was last inspected."""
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
        """Count the events in a frame that a node sends on the bulk lane."""
        for item in frames.unpack_bulk(frame):
            if type(item) is SnapshotRequest:
                self.world.marks["repairs_asked"] += 1
            elif type(item) is SnapshotClose and not item.done:
                self.world.marks["transfers_refused"] += 1
            elif type(item) is BundleReply and item.bundle:
                self.world.marks["bundles_fetched"] += 1

    def sent_other(self, node: SimulatedNode, item: RaftLaneItem) -> None:
        """Count the events in a Raft-lane item that is not a Raft message."""
        if type(item) is SnapshotPull:
            transfer = (node.name, item.shard, item.receiver, item.transfer)
            if item.after and transfer not in self._pulled:
                self.world.marks["transfers_resumed"] += 1
            self._pulled.add(transfer)

    def entry_committed(self, commands: list[LogCommand]) -> None:
        for command in commands:
            if command.kind in COLD_STORAGE_KINDS:
                offloaded = command.kind == CommandKind.SHELVE
                self.world.marks["documents_offloaded" if offloaded else "documents_reloaded"] += 1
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
