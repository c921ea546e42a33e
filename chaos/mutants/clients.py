"""Mutants in clients, gateways, authentication and load shedding."""

from __future__ import annotations

from typing import Any

import msgspec

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reach import only, steady
from chaos.plans import faults
from chaos.runaways.backlog import Backlog
from chaos.runaways.cells import Cell
from chaos.sim.claims import has_claims
from chaos.sim.guests import has_guests
from chaos.sim.scenario import PATIENT_MS, Scenario
from chaos.sim.webhooks import has_webhooks
from cluster.documents.execution.command_gate import CommandGate
from cluster.documents.handlers import identities
from cluster.documents.handlers.connections import DocumentConnections, connection_of
from cluster.documents.http import webhooks
from cluster.documents.runtime import CONNECT_CHANNEL
from cluster.foundation.access import Access
from cluster.foundation.session import spreading, table
from cluster.foundation.session.client_liveness import Liveness, LivenessAction
from cluster.foundation.session.client_writes import DocumentWrites, PendingOperation, ReplyDecision
from cluster.foundation.session.steering import Steering
from cluster.ids import LogIndex, NodeId, Principal, ShardId, Term
from cluster.router.sessions.gateway_session import GatewaySession
from cluster.router.sessions.retries import Retries
from cluster.router.sessions.session import Session
from cluster.shard.accounting.traces import Traces
from cluster.shard.apply.upgrades import Upgrades
from cluster.shard.proposals.admission import Admission, IncomingOperations, ShedCommand
from cluster.shard.proposals.connections import Connections, _key_of
from cluster.shard.reads.fanout import Fanout
from cluster.shard.scheduling.handler_costs import HandlerCost
from cluster.shard.system import access
from cluster.shard.system.access import RevokeTokens

MUTANTS, mutant = collector()


def _has_a_long_pause(scenario: Scenario) -> bool:
    return any(fault.end_ms - fault.start_ms > 1_200.0 for fault in scenario.faults)


@mutant("a write with an unknown outcome is not repeated", checker="answers")
def unknown_outcome_taken_for_final(patch: Patch) -> None:
    def judge(document: DocumentWrites, pending: PendingOperation, failure: Any) -> ReplyDecision:
        decision: ReplyDecision = original(document, pending, failure)
        return ReplyDecision.FINAL if failure is not None and failure.applied == "unknown" else decision

    original = patch.set(DocumentWrites, "judge", judge)


@mutant(
    "a gateway's number runs again once its reply is evicted",
    only("ledger", sessions_max=16, session_window=16),
    checker="exactly once",
)
def spent_number_runs_again(patch: Patch) -> None:
    patch.set(table, "_holds", lambda numbers, number: False)


@mutant("the numbers of an evicted gateway run again", only("ledger", sessions_max=2), checker="exactly once")
def evicted_gateway_leaves_no_floor(patch: Patch) -> None:
    def drop_gateways(sessions: table.SessionTable, sequence: int, gateways_max: int) -> None:
        original(sessions, sequence, gateways_max)
        sessions._gateways_floor = 0

    original = patch.set(table.SessionTable, "_drop_gateways", drop_gateways)


@mutant("a gateway renumbers a write that may have run", only("ledger", sessions_max=2), checker="exactly once")
def write_in_doubt_renumbered(patch: Patch) -> None:
    def after(retries: Retries, failure: Any, now_ms: float) -> Any:
        retries._maybe_applied &= "expected" not in failure.details
        return original(retries, failure, now_ms)

    original = patch.set(Retries, "after", after)


@mutant("a gateway acknowledges numbers that it may still retry", only("ledger", sessions_max=16), checker="answers")
def open_numbers_acknowledged(patch: Patch) -> None:
    def stamp(session: GatewaySession, operations: list[Any], now_ms: int) -> None:
        original(session, operations, now_ms)
        session.release(operations)

    original = patch.set(GatewaySession, "stamp", stamp)


@mutant(
    "a client does not fail over from an unresponsive gateway",
    only("ledger", faults=[faults.Pause], where=_has_a_long_pause, reply_timeout_ms=2000.0, operation_timeout_ms=PATIENT_MS),
    checker="hanging",
)
def client_waits_at_a_gateway_that_hangs(patch: Patch) -> None:
    def look(liveness: Liveness, oldest: PendingOperation, now_ms: float) -> LivenessAction:
        found: LivenessAction = original(liveness, oldest, now_ms)
        return LivenessAction.WAIT if found is LivenessAction.DOUBT else found

    original = patch.set(Liveness, "look", look)


@mutant("a gateway that has all clients does not rebalance them", only("ledger", "gathering", "routers"), checker="spreading")
def clients_stay_gathered(patch: Patch) -> None:
    patch.set(spreading, "clients_to_move", lambda *arguments: [])


@mutant(
    "a watch that a client closed while disconnected resumes after the reconnect",
    only("lobby", faults=[faults.ClientBreak], where=lambda each: len(each.faults) > 2 and len(each.work) > 70),
    checker="watches",
)
def given_up_while_away(patch: Patch) -> None:
    patch.set(Session, "end_left", lambda session, left: None)


@mutant("a document is not notified when a viewer disconnects", only("lobby"), checker="liveness")
def departure_forgotten(patch: Patch) -> None:
    def close(fanout: Fanout, stream: Any, watch: int, *, lost: bool = False) -> None:
        before = list(fanout.departed)
        original(fanout, stream, watch, lost=lost)
        fanout.departed = before

    original = patch.set(Fanout, "close", close)


@mutant("a document relies on the gateway to reject the commands of guests", only(where=has_guests), checker="guests")
def guest_commands_unchecked(patch: Patch) -> None:
    patch.set(CommandGate, "excludes_sender", lambda gate, invocation, trigger: False)


@mutant("a repeated or older token takes effect again", only(where=has_claims), checker="claims")
def accepted_claims_forgotten(patch: Patch) -> None:
    patch.set(identities, "is_known", lambda root, who, payload, now_ms: False)


@mutant("a redelivered webhook runs again", only(where=has_webhooks), checker="webhooks")
def redelivery_runs_again(patch: Patch) -> None:
    patch.set(webhooks, "has_run", lambda root, digests: False)


@mutant("a token revocation overwrites the previous one", only(), checker="access")
def revocation_forgets_others(patch: Patch) -> None:
    def without_tokens(request: RevokeTokens, before: Access, *rest: object) -> Access:
        return original(request, msgspec.structs.replace(before, revocations=()), *rest)  # type: ignore[no-any-return]

    original = patch.set(access, "_without_tokens", without_tokens)


@mutant(
    "each acknowledgement of a follower is traced for all earlier entries too",
    steady(sync_ms=40.0, client_window=16),
    checker="traces",
)
def disk_noted_again(patch: Patch) -> None:
    def stored(traces: Traces, shard: ShardId, term: Term, through: LogIndex, node: NodeId) -> None:
        for entry in traces.logged.get(shard, ()):
            entry.lacking.add(node)
        original(traces, shard, term, through, node)

    original = patch.set(Traces, "record_stored", stored)


@mutant("a command that a leader rejects stays in its queue", only("overload"), checker="overload")
def refused_commands_run(patch: Patch) -> None:
    def refuse(admission: Admission, now_ms: float) -> list[ShedCommand]:
        refused: list[ShedCommand] = original(admission, now_ms)
        queued: IncomingOperations = [(each.stream, [each.operation]) for each in refused]
        admission.put_back(queued, now_ms)
        return refused

    original = patch.set(Admission, "refuse", refuse)


@mutant(
    "a handler of unknown cost may have any number of commands in flight",
    checker="runaways",
    cell=Cell("creations", "python", 10),
)
def no_slow_start(patch: Patch) -> None:
    patch.set(HandlerCost, "room", lambda cost, now_ms: 1 << 30)


@mutant(
    "an upgrade that a request waits for queues behind the background upgrades",
    checker="backlog",
    cell=Backlog("watches", hook_ms=400.0, seed=0),
)
def awaited_upgrade_not_preferred(patch: Patch) -> None:
    patch.set(Upgrades, "take_awaited", lambda *_: False)


@mutant(
    "a page that cannot reach its leader is redirected there repeatedly",
    only("ledger", "gathering", sessions_max=2),
    checker="steering",
)
def steered_pages_forgotten(patch: Patch) -> None:
    patch.set(Steering, "_expire", lambda steering, *arguments: steering._asked.clear())


@mutant(
    "a leader reports a watch as a new connection although the document already has it", only("lobby"), checker="connections"
)
def resumed_as_another(patch: Patch) -> None:
    reported: dict[tuple[int, Any, int], Connections] = {}

    def expect(connected: DocumentConnections, channel: str, payload: bytes, sender: Principal) -> Any:
        return connection_of(payload) if channel == CONNECT_CHANNEL else original(connected, channel, payload, sender)

    def lets_in(connections: Connections, live: Any, stream: Any, operation: Any, who: Principal) -> bool:
        place = (id(connections), stream, operation.id)
        is_connected: bool = admits(connections, live, stream, operation, who)
        if not is_connected or place in reported:
            return is_connected
        reported[place] = connections
        connections._come(_key_of(stream, operation), stream, operation.id, operation, who, live.code_hash)
        connections._watches.add(stream, operation)
        return False

    original = patch.set(DocumentConnections, "expect", expect)
    admits = patch.set(Connections, "lets_in", lets_in)
