"""Mutants in reads, watches and policies, and in the routing between gateways and leaders."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Any

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import (
    BROKEN_LANES,
    COUNTED_WORK,
    CROWDS,
    GATEWAY_PARTITION,
    GATHERINGS,
    MUTE_GATEWAYS,
    NEW_GATEWAYS,
    PATIENT_CLIENTS,
    RIVALS,
    SMALL_CROWDS,
    SMALL_CROWDS_AND_CREDIT,
)
from cluster.documents.views.evaluator import Evaluator
from cluster.foundation.session import spreading
from cluster.foundation.session.operations import Consistency, Kind, Operation
from cluster.foundation.session.steering import Steering
from cluster.ids import DocumentId, NodeId
from cluster.node.core.clients.directory import DocumentDirectory
from cluster.node.core.clients.streams import Streams
from cluster.node.core.clients.unreachable_leaders import UnreachableLeaders
from cluster.node.core.clients.watch_failover import WatchFailover
from cluster.node.core.clients.watch_groups import WatchMultiplexer
from cluster.node.core.clients.watches import Watch
from cluster.node.core.inbox import Inbox
from cluster.node.core.peers.liveness import NodeLiveness
from cluster.node.core.subsystems.network import PeerNetwork
from cluster.raft import core, reads
from cluster.raft.state import State
from cluster.shard.model.document import LiveDocument
from cluster.shard.proposals.in_flight import InflightProposals
from cluster.shard.reads import fanout as fanout_module
from cluster.shard.reads.fanout import Fanout
from cluster.shard.reads.reader import Reader, WaitingReads
from cluster.shard.reads.watched import WatchedDocument
from cluster.shard.storage.history import HistoryStore
from cluster.shard.storage.keys import INDEX_MAX

MUTANTS, mutant = collector()


@mutant("a leader serves reads without confirming its leadership with a quorum")
def read_without_quorum(patch: Patch) -> None:
    def answer(state: State) -> None:
        state.effects.reads_ready.extend(item[:2] for item in state.reads_waiting)
        state.reads_waiting.clear()

    patch.set(reads, "answer_confirmed", answer)


@mutant("a new leader serves reads before it knows what earlier leaders committed (trap 34)")
def read_before_the_terms_first_entry(patch: Patch) -> None:
    def on_read(state: State, event: Any, now_ms: float) -> None:
        start = state.term_start
        state.term_start = state.commit_index
        try:
            reads.on_read(state, event, now_ms)
        finally:
            state.term_start = start

    patch.handler(core.EVENTS, reads.on_read, on_read)


@mutant("for reads, a heartbeat counts from its response, not from when it was sent (trap 37)", RIVALS)
def round_counts_from_receipt(patch: Patch) -> None:
    def on_acked(state: State, event: Any, now_ms: float) -> None:
        reads.on_peer_acked(state, type(event)(event.peer, event.term, now_ms), now_ms)

    patch.handler(core.EVENTS, reads.on_peer_acked, on_acked)


@mutant("a confirmed read is served before the entries that it must reflect are applied")
def read_before_applied(patch: Patch) -> None:
    def ready(waiting: WaitingReads, applied: int) -> Any:
        return original(waiting, 1 << 60)

    original = patch.set(WaitingReads, "ready", ready)
    patch.set(WaitingReads, "answerable", lambda waiting, applied: bool(waiting._confirmed))


@mutant("a read is served by a replica that has not reached the requested position")
def at_least_ignored(patch: Patch) -> None:
    def read(reader: Reader, stream: Any, operation: Any, *more: Any) -> Any:
        operation.epoch = operation.index = 0
        return original(reader, stream, operation, *more)

    original = patch.set(Reader, "_read", read)


@mutant("a viewer who reconnects misses the first change after the one that it saw last")
def watch_resumes_one_too_late(patch: Patch) -> None:
    def changes_since(live: LiveDocument, index: int) -> Any:
        found = original(live, index)
        return found[1:] if found and len(found) > 1 else found

    original = patch.set(LiveDocument, "changes_since", changes_since)


@mutant("a viewer is sent a patch although the ring no longer holds all changes that it missed")
def gap_in_the_ring_unnoticed(patch: Patch) -> None:
    def changes_since(live: LiveDocument, index: int) -> Any:
        return [changes for at, changes, _ in live.ring if at > index and changes is not None]

    patch.set(LiveDocument, "changes_since", changes_since)


@mutant("changes that happen while a viewer has no credit are never sent to it")
def credit_swallows_changes(patch: Patch) -> None:
    def grant(fanout: Fanout, stream: Any, watch: int, credit_bytes: int, turn: Any) -> None:
        name = fanout._by_watch.get((stream, watch))
        if name is not None:
            fanout._watched[name].single((stream, watch)).credit_bytes += credit_bytes

    patch.set(Fanout, "grant", grant)


@mutant("a read is confirmed by a heartbeat that was sent before the read arrived (trap 35)")
def read_confirmed_by_an_earlier_round(patch: Patch) -> None:
    def answer(state: State) -> None:
        state.reads_waiting = [(context, index, -1e300) for context, index, _ in state.reads_waiting]
        known = state.liveness
        for peer in state.peers:
            acked_ms = max(state.reads_acked.get(peer, -math.inf), known.acked_sent_ms(peer, state.term))
            state.reads_acked = {**state.reads_acked, peer: acked_ms}
        original(state)

    original = patch.set(reads, "answer_confirmed", answer)


@mutant("reads need one voter fewer than commits (trap 36)")
def read_quorum_one_short(patch: Patch) -> None:
    def answer(state: State) -> None:
        for peer in state.peers[:1]:
            state.reads_acked = {**state.reads_acked, peer: math.inf}
        original(state)

    original = patch.set(reads, "answer_confirmed", answer)


@mutant("any replica serves linearizable reads from its own state")
def read_at_any_replica(patch: Patch) -> None:
    def submit(streams: Streams, number: int, operations: list[Operation], now_ms: float) -> None:
        for operation in operations:
            if operation.kind == Kind.READ and operation.consistency == Consistency.LINEARIZABLE:
                operation.consistency = Consistency.ANY
        original(streams, number, operations, now_ms)

    original = patch.set(Streams, "submit", submit)


@mutant("a viewer who reconnects is sent the last change that it saw again")
def watch_resumes_one_too_early(patch: Patch) -> None:
    def changes_since(live: LiveDocument, index: int) -> Any:
        found = original(live, index)
        seen = [changes for at, changes, _ in live.ring if at == index and changes is not None]
        return [*seen, *found] if found else found

    original = patch.set(LiveDocument, "changes_since", changes_since)


@mutant("a delta that is copied for another viewer keeps the first viewer's watch ID")
def copied_delta_keeps_its_watch(patch: Patch) -> None:
    patch.set(fanout_module, "replace", lambda delta, watch: delta)


@mutant("viewers of different visibility classes are sent the same patch")
def patch_shared_across_classes(patch: Patch) -> None:
    def send(fanout: Fanout, watched: Any, viewer: Any, shared: Any, turn: Any, **how: bool) -> None:
        kept = viewer.sight
        viewer.held = viewer.sight = (None, kept[1])
        try:
            original(fanout, watched, viewer, shared, turn, **how)
        finally:
            viewer.held = viewer.sight = kept

    original = patch.set(Fanout, "_send", send)


@mutant("a policy is evaluated when a watch is opened, and never again")
def policy_asked_once(patch: Patch) -> None:
    def answer(evaluator: Evaluator, policy: Any, who: Any) -> bool:
        allowed: bool = original(evaluator, policy, who)
        answers = first_answers.setdefault(id(evaluator), (evaluator, {}))[1]
        return answers.setdefault((policy, who), allowed) or allowed

    first_answers: dict[int, tuple[Evaluator, dict[Any, bool]]] = {}
    original = patch.set(Evaluator, "allows", answer)


@mutant("fields with a policy are visible to all viewers")
def policies_not_asked(patch: Patch) -> None:
    patch.set(Evaluator, "allows", lambda evaluator, policy, who: True)
    patch.set(Evaluator, "evaluate_row_policy", lambda evaluator, policy, row, who, budget: (True, frozenset()))


# between gateway and leader


@mutant("operations that a gateway forwards run twice at the leader")
def forwarded_twice(patch: Patch) -> None:
    def on_forwarded(inbox: Inbox, node: Any, item: Any, now_ms: float) -> None:
        original(inbox, node, item, now_ms)
        original(inbox, node, item, now_ms)

    original = patch.set(Inbox, "_on_forwarded", on_forwarded)


@mutant("operations that were sent to a lost leader never get a response")
def operations_of_a_lost_node_not_given_up(patch: Patch) -> None:
    patch.set(Streams, "_give_up", lambda streams, lost: None)


@mutant("proposals of a deposed leader never get a response", PATIENT_CLIENTS)
def proposals_of_the_deposed_not_answered(patch: Patch) -> None:
    def lose(proposals: InflightProposals, turn: Any) -> None:
        proposals._waiting.clear()
        proposals._commands = 0

    patch.set(InflightProposals, "lose", lose)


@mutant("a watch is not opened again at the next leader when its leader is lost")
def watch_not_moved_to_the_next_leader(patch: Patch) -> None:
    patch.set(Streams, "_reopen_where", lambda streams, watches, which, now_ms: None)


@mutant("a gateway that cannot reach a leader lets its clients wait instead of redirecting them", GATEWAY_PARTITION)
def clients_never_sent_on(patch: Patch) -> None:
    patch.set(UnreachableLeaders, "failure", lambda unreachable, shard: None)


@mutant("a connected peer that has never sent anything is not detected as silent", NEW_GATEWAYS)
def unheard_peer_never_silent(patch: Patch) -> None:
    patch.set(NodeLiveness, "connected", lambda liveness, node, now_ms: liveness.disconnected(node))


@mutant("a leader that sends heartbeats but no responses counts as reachable", MUTE_GATEWAYS)
def deaf_peer_reached(patch: Patch) -> None:
    patch.set(NodeLiveness, "reachable", lambda liveness, connected: connected - liveness.silent)


@mutant("a gateway that has all clients does not rebalance them", GATHERINGS)
def clients_stay_gathered(patch: Patch) -> None:
    patch.set(spreading, "clients_to_move", lambda *arguments: [])


@mutant("a gateway assumes that it is the leader of every room", GATHERINGS)
def pages_not_steered(patch: Patch) -> None:
    patch.set(DocumentDirectory, "leader", lambda directory, document: directory.here)


@mutant("a page that cannot reach its leader is redirected there repeatedly", GATHERINGS)
def steered_pages_forgotten(patch: Patch) -> None:
    patch.set(Steering, "_expire", lambda steering, *arguments: steering._asked.clear())


# thousands of viewers


@mutant("watches that are due to be reopened are dropped if they do not fit into one turn", CROWDS)
def only_one_turn_of_watches_moved(patch: Patch) -> None:
    def take_due(watches: WatchFailover, *arguments: Any) -> Any:
        taken = original(watches, *arguments)
        if taken:
            watches._queue.clear()
        return taken

    original = patch.set(WatchFailover, "take_due", take_due)


@mutant("viewers that do not fit into one time slice are not sent the change", CROWDS)
def viewers_after_a_pause_skipped(patch: Patch) -> None:
    def flush(fanout: Fanout, turn: Any, expired: Any = lambda: False) -> None:
        original(fanout, turn, expired)
        fanout._rounds = {}

    original = patch.set(Fanout, "flush", flush)


@mutant("viewers stay in one watch group although their policies may now give different results", SMALL_CROWDS)
def crowds_never_disperse(patch: Patch) -> None:
    patch.set(WatchedDocument, "disperse", lambda watched: None)


@mutant("a viewer in a watch group gets its response before its node has forwarded the change to it", SMALL_CROWDS_AND_CREDIT)
def answers_overtake_crowds(patch: Patch) -> None:
    patch.set(WatchMultiplexer, "late_of", lambda crowds, stream: [])


@mutant("a new watch gets the cached initial view, although the document has changed since")
def first_views_kept(patch: Patch) -> None:
    patch.set(Fanout, "end_batch", lambda fanout: None)

    def changed(fanout: Fanout, live: LiveDocument) -> None:
        kept = fanout._first_views.copy()
        original(fanout, live)
        fanout._first_views = kept

    original = patch.set(Fanout, "changed", changed)


@mutant("each page of a history decodes all remaining rows", COUNTED_WORK)
def pages_read_to_the_end(patch: Patch) -> None:
    def read(store: HistoryStore, document: DocumentId, epoch: int, from_index: int, limit: int) -> Iterator[Any]:
        return original(store, document, epoch, from_index, INDEX_MAX)  # type: ignore[no-any-return]

    original = patch.set(HistoryStore, "read", read)


@mutant("a watch is opened at the next leader with arguments that its document has rejected")
def refused_arguments_kept(patch: Patch) -> None:
    patch.set(Watch, "restore", lambda watch, change: None)


@mutant("a gateway learns that its watches were closed only when all lanes to it have reconnected", BROKEN_LANES)
def answers_pass_a_broken_lane(patch: Patch) -> None:
    def on_disconnected(network: PeerNetwork, node: NodeId, refused: bool, now_ms: float) -> None:
        original(network, node, refused, now_ms)
        network._outbox.resets.discard(node)

    original = patch.set(PeerNetwork, "on_disconnected", on_disconnected)
