"""Mutants in the client side of the session protocol."""

from __future__ import annotations

from typing import Any

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import GATEWAY_PARTITION
from cluster.foundation.session import client
from cluster.foundation.session.client import ClientSession
from cluster.foundation.session.client_gateways import Gateways
from cluster.foundation.session.client_liveness import Liveness, LivenessAction
from cluster.foundation.session.client_writes import DocumentWrites, PendingOperation, Verdict

MUTANTS, mutant = collector()


@mutant("after a lost connection the client repeats its writes under a new session")
def client_repeats_under_a_new_session(patch: Patch) -> None:
    def on_disconnected(session: ClientSession) -> None:
        original(session)
        for document in session._documents.values():
            if document.sent:
                document.forgotten = True
                for pending in document.sent:
                    pending.ambiguous = False

    original = patch.set(ClientSession, "_on_disconnected", on_disconnected)


@mutant("the client acknowledges a response that it has not received")
def client_acks_what_it_waits_for(patch: Patch) -> None:
    def send_write(session: ClientSession, pending: PendingOperation, acked_through: int) -> None:
        original(session, pending, acked_through + 1)

    original = patch.set(ClientSession, "_send_write", send_write)


@mutant("after a gap the client repeats its writes in reverse order")
def client_resends_out_of_order(patch: Patch) -> None:
    def renumber(document: DocumentWrites, make_session: Any) -> list[PendingOperation]:
        given_up: list[PendingOperation] = original(document, make_session)
        document.sent.reverse()
        for place, sequence in enumerate(sorted(pending.sequence for pending in document.sent)):
            document.sent[place].sequence = sequence
        return given_up

    original = patch.set(DocumentWrites, "renumber", renumber)


@mutant("a write with an unknown outcome is not repeated")
def unknown_outcome_taken_for_final(patch: Patch) -> None:
    def judge(document: DocumentWrites, pending: PendingOperation, failure: Any) -> Verdict:
        verdict: Verdict = original(document, pending, failure)
        return Verdict.FINAL if failure is not None and failure.applied == "unknown" else verdict

    original = patch.set(DocumentWrites, "judge", judge)


@mutant("writes that were in flight when the connection broke are not repeated")
def client_forgets_what_was_on_the_way(patch: Patch) -> None:
    def on_disconnected(session: ClientSession) -> None:
        lost = [pending for pending in session._in_flight.values() if pending.intent.kind != client._READ]
        original(session)
        for pending in lost:
            if pending in pending.document.sent:
                pending.document.sent.remove(pending)

    original = patch.set(ClientSession, "_on_disconnected", on_disconnected)


@mutant("the client never returns credit to the sender of a watch")
def client_gives_no_credit(patch: Patch) -> None:
    patch.set(ClientSession, "_give_credit", lambda session, watch, due: None)


@mutant("a client stays at a gateway that redirects it", GATEWAY_PARTITION)
def client_stays_where_it_is_not_served(patch: Patch) -> None:
    patch.set(Gateways, "open_to", lambda gateways, named, here, now_ms: [])


@mutant("a client does not fail over from an unresponsive gateway")
def client_waits_at_a_gateway_that_hangs(patch: Patch) -> None:
    def look(liveness: Liveness, oldest: PendingOperation, now_ms: float) -> LivenessAction:
        found: LivenessAction = original(liveness, oldest, now_ms)
        return LivenessAction.WAIT if found is LivenessAction.DOUBT else found

    original = patch.set(Liveness, "look", look)
