"""Mutants in reads, views and watches."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from msgspec.structs import replace

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reach import episode, only
from chaos.plans import faults
from chaos.sim.scopes import has_scopes
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.state import record_redaction
from cluster.documents.views.evaluator import Evaluator
from cluster.foundation.session.operations import Consistency, Kind, Operation, Reply
from cluster.ids import DocumentId, NodeId
from cluster.node.core.clients.permits import Permits
from cluster.node.core.clients.streams import Streams
from cluster.node.core.subsystems.network import PeerNetwork
from cluster.shard.model.document import LiveDocument
from cluster.shard.proposals.remote_policies.task import RemotePolicyTask
from cluster.shard.reads import listings
from cluster.shard.reads.permit_table import PermitTable
from cluster.shard.reads.reader import Reader
from cluster.shard.reads.subscribers import Subscribers
from cluster.shard.storage.history import HistoryStore
from cluster.shard.storage.keys import INDEX_MAX

MUTANTS, mutant = collector()


@mutant("any replica serves linearizable reads from its own state", checker="linearizability")
def read_at_any_replica(patch: Patch) -> None:
    def submit(streams: Streams, number: int, operations: list[Operation], now_ms: float) -> None:
        for operation in operations:
            if operation.kind == Kind.READ and operation.consistency == Consistency.LINEARIZABLE:
                operation.consistency = Consistency.ANY
        original(streams, number, operations, now_ms)

    original = patch.set(Streams, "submit", submit)


@mutant(
    "a viewer who reconnects is sent the last change that it saw again",
    only(
        "ledger",
        faults=[faults.ClientBreak, faults.Crash],
        where=lambda scenario: len(scenario.work) > 80,
        change_ring_bytes=1 << 18,
        cache_bytes_max=1 << 20,
        watch_credit_bytes=64,
        consume_ms=100.0,
    ),
    checker="equal views",
)
def watch_resumes_one_too_early(patch: Patch) -> None:
    def changes_since(live: LiveDocument, index: int) -> Any:
        found = original(live, index)
        seen = [changes for at, changes, _ in live.ring if at == index and changes is not None]
        return [*seen, *found] if found else found

    original = patch.set(LiveDocument, "changes_since", changes_since)


@mutant(
    "fields with a policy are visible to all viewers",
    only("chat", where=lambda scenario: scenario.limits.principals > 2),
    checker="privacy",
)
def policies_not_asked(patch: Patch) -> None:
    patch.set(Evaluator, "allows", lambda evaluator, policy, who: True)
    patch.set(Evaluator, "evaluate_row_policy", lambda evaluator, policy, row, who, budget: (True, frozenset()))


@mutant("hidden fields of a record are shown with the record", only("hands"), checker="secrets")
def hidden_fields_shown(patch: Patch) -> None:
    def show(lens: Any, value: Any, ask: Any) -> Any:
        return original(lens, value, lambda policy, record: True)

    original = patch.set(record_redaction._RecordRedactor, "redact", show)


@mutant("viewers who may see different things share one view", only("hands", "chat"))
def viewers_share_a_view(patch: Patch) -> None:
    patch.set(Evaluator, "visibility_class", lambda evaluator, who: None)


@mutant(
    "a gateway learns that its watches were closed only when all lanes to it have reconnected",
    only("ledger", "broken_lanes"),
    checker="own writes",
)
def answers_pass_a_broken_lane(patch: Patch) -> None:
    def on_disconnected(network: PeerNetwork, node: NodeId, refused: bool, now_ms: float) -> None:
        original(network, node, refused, now_ms)
        network._outbox.resets.discard(node)

    original = patch.set(PeerNetwork, "on_disconnected", on_disconnected)


@mutant("each page of a history decodes all remaining rows", only("work_counted"), checker="counted work")
def pages_read_to_the_end(patch: Patch) -> None:
    def read(store: HistoryStore, document: DocumentId, epoch: int, from_index: int, limit: int) -> Iterator[Any]:
        return original(store, document, epoch, from_index, INDEX_MAX)  # type: ignore[no-any-return]

    original = patch.set(HistoryStore, "read", read)


@mutant("a read reports the position of the document's next command", only("ledger"), checker="ahead of commit")
def read_reports_the_next_position(patch: Patch) -> None:
    def read(*arguments: Any) -> Reply | None:
        reply: Reply | None = original(*arguments)
        return reply and replace(reply, index=reply.index + 1)

    original = patch.set(Reader, "_read", read)


@mutant("each page of a listing skips its first document", only("ledger"), checker="listings")
def listing_skips_a_document(patch: Patch) -> None:
    def rows(*arguments: Any) -> tuple[list[Any], bool]:
        pairs, is_last = original(*arguments)
        return pairs[1:], is_last

    original = patch.set(listings, "rows_after", rows)


@mutant("the writes of a refused handler are kept", only("ledger"), checker="watches")
def refusal_keeps_writes(patch: Patch) -> None:
    def undo(instance: DocumentInstance, outcome: Any) -> Any:
        if instance._journal.log:
            instance._journal.commit()
            return outcome
        return original(instance, outcome)

    original = patch.set(DocumentInstance, "_undo", undo)


@mutant("a read that need not be linearizable gets a cached response", only("ledger"), checker="monotonic reads")
def weak_reads_cached(patch: Patch) -> None:
    cached: dict[tuple[str, str], Reply] = {}

    def read(reader: Reader, stream: Any, operation: Operation, *more: Any) -> Reply | None:
        reply: Reply | None = original(reader, stream, operation, *more)
        if reply is None or reply.failure is not None:
            return reply
        first = cached.setdefault((operation.space, operation.key), reply)
        return replace(first, id=reply.id) if operation.consistency == Consistency.AT_LEAST else reply

    original = patch.set(Reader, "_read", read)


@mutant("an inherited policy is asked in the space of the index", only(where=has_scopes), checker="scopes")
def scope_ignores_the_named_class(patch: Patch) -> None:
    request = Permits.request
    patch.set(Permits, "request", lambda self, space, scope, *rest: request(self, space, scope._replace(space=""), *rest))


@mutant("a permit stays granted while its scope is unreachable", only(where=has_scopes, shards=3), checker="scopes")
def permit_outlives_its_subscription(patch: Patch) -> None:
    patch.set(PermitTable, "_suspend", lambda table, permit, failure, now_ms: None)


@mutant("a verdict stays valid while its subscription is interrupted", episode("revocations"), checker="verdicts")
def verdict_outlives_its_subscription(patch: Patch) -> None:
    def decide(task: RemotePolicyTask, permit: Any, verdict: bool | None, *more: Any) -> None:
        original(task, permit, permit.verdict if verdict is None else verdict, *more)

    original = patch.set(RemotePolicyTask, "_decide", decide)


@mutant("a source renews the leases of permits that it has yet to serve", episode("slow-revocations"), checker="verdicts")
def lease_ignores_the_backlog(patch: Patch) -> None:
    patch.set(Subscribers, "backlog", lambda subscribers, node: (0, []))
