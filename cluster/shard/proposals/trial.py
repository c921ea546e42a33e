"""Runs a creation on a scratch document, so that the leader can learn its outcome before it logs anything."""

from __future__ import annotations

from functools import partial

from cluster.documents.quarantine import QUARANTINE, ReadAborted
from cluster.documents.runtime import Invocation, Limits, Outcome, Program
from cluster.documents.seeds import SEED_BYTES
from cluster.documents.verdicts import Caller, Verdicts
from cluster.errors import Unavailable
from cluster.ids import DocumentId, Principal
from cluster.shard.model.entries import LogCommand


def run_trial(creation: LogCommand, verdicts: Verdicts, program: Program, now_ms: int, limits: Limits | None) -> Outcome:
    """Run a creation as a read, and discard the document. Raises Unavailable."""
    who = Principal.parse(creation.principal)
    document = DocumentId(creation.space, creation.key)
    invocation = Invocation(creation.channel, creation.payload, who, now_ms, bytes(SEED_BYTES), 1, 1, limits)
    invocation.caller = Caller(who, verdicts)
    construct = partial(program.new(document).run, invocation)
    try:
        return QUARANTINE.run((creation.code_hash.hex(), str(document), "constructor"), construct)
    except ReadAborted as aborted:
        raise Unavailable(f"the constructor exceeded the node's {aborted.limit} limit", retry_after_ms=1_000) from None
