"""Mutants in flows, the durable workflows of documents."""

from __future__ import annotations

from typing import Any

import msgspec

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import FLOWS, FLOWS_AND_FORKS
from cluster.documents.execution import upgrades
from cluster.documents.handlers.alarms import FLOWS_FIELD
from cluster.documents.handlers.flows.runtime import DocumentFlows, Running
from cluster.documents.handlers.flows.values import VariableEncoder
from cluster.shard.apply import forks

MUTANTS, mutant = collector()


@mutant("a received result is lost if the part of the flow that follows it fails", FLOWS)
def failed_part_forgotten(patch: Patch) -> None:
    patch.set(DocumentFlows, "keep", lambda flows, cause, run, refused: None)


@mutant("another result continues a flow whose part has failed, and that part runs again too", FLOWS)
def failed_part_overtaken(patch: Patch) -> None:
    def go_on(flows: DocumentFlows, ctx: Any, id: str, cause: str, value: Any, error: Exception | None, *more: bool) -> None:
        if cause and flows._flows[id].came:
            flows._flows[id].came = ()
        original(flows, ctx, id, cause, value, error, *more)

    original = patch.set(DocumentFlows, "_advance", go_on)


@mutant("the first of several results does not withdraw the others", FLOWS)
def others_not_withdrawn(patch: Patch) -> None:
    patch.set(DocumentFlows, "_drop", lambda flows, ctx, ids: None)


@mutant("the results of several flows are kept in memory until all are there", FLOWS)
def results_in_memory(patch: Patch) -> None:
    def complete(flows: DocumentFlows, ctx: Any, id: str, cause: str, value: Any) -> bool:
        flow = flows._flows[id]
        if flow.how != "list":
            return bool(original(flows, ctx, id, cause, value))
        known = found.setdefault((flows, id), {})
        known[cause] = value
        if len(known) + len(flow.results) < len(flow.waits):
            return False
        for each, one in known.items():
            original(flows, ctx, id, each, one)
        del found[flows, id]
        return True

    found: dict[tuple[DocumentFlows, str], dict[str, Any]] = {}
    original = patch.set(DocumentFlows, "_complete", complete)


@mutant("a flow keeps a copy of a row", FLOWS)
def row_copied(patch: Patch) -> None:
    patch.set(VariableEncoder, "_place_of", lambda packing, value: None)


@mutant("a fork keeps the flows of the original", FLOWS_AND_FORKS)
def fork_keeps_flows(patch: Patch) -> None:
    def disarmed(state: bytes) -> bytes:
        fields = msgspec.msgpack.decode(original(state), type=dict[str, msgspec.Raw])
        before = msgspec.msgpack.decode(state, type=dict[str, msgspec.Raw])
        return msgspec.msgpack.encode(fields | {name: before[name] for name in before if name == FLOWS_FIELD})

    original = patch.set(forks, "disarmed", disarmed)


@mutant("a document is upgraded to code in which a suspended flow cannot resume", FLOWS)
def upgrade_ignores_flows(patch: Patch) -> None:
    patch.set(upgrades, "handlers_gone", lambda armed, new: [])


@mutant("a flow that is cancelled leaves its alarm", FLOWS)
def cancelled_flow_rings(patch: Patch) -> None:
    patch.set(DocumentFlows, "_withdraw", lambda flows, ctx, id: None)


@mutant("an ask is withdrawn without resuming the flow that awaits it", FLOWS)
def withdrawn_without_a_word(patch: Patch) -> None:
    patch.set(DocumentFlows, "interrupt", lambda flows, ctx, id: False)


@mutant("a flow that suspends again keeps the variables of its previous await", FLOWS)
def older_variables_kept(patch: Patch) -> None:
    def suspend(flows: DocumentFlows, running: Running, step: str, variables: Any) -> None:
        before = flows._flows[running.id].variables if running.id in flows._flows else b""
        original(flows, running, step, variables)
        if before:
            flows._flows[running.id].variables = before

    original = patch.set(DocumentFlows, "suspend", suspend)
