"""The logic of `moot shards isolate`, which isolates a command that has halted a shard or keeps a document parked."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from cluster.errors import ClusterError, NotHalted, OutcomeUnknown
from cluster.tools.rpc.calls import NodeRoute, ask_all, ask_one
from cluster.tools.rpc.gateways import gateways
from cluster.tools.rpc.rows import value_of

CALL_TIMEOUT_S: Final = 30.0
POLL_S: Final = 0.25
POLLS_MAX: Final = 120
_ASKED_FIRST: Final = ("parked", "isolating", "command")


@dataclass(frozen=True, slots=True)
class IsolationResult:
    """The result of isolating a poison command.

    node: the node that performed the isolation.
    epoch: the document's new epoch, or 0 if its epoch is unchanged.
    """

    node: str
    document: str | None
    epoch: int


async def isolate(
    addresses: Sequence[NodeRoute], shard: int, index: int, offset: int, reason: str, *, unsafe: bool = False
) -> IsolationResult:
    """Isolate a command through a node that has halted at it, and wait until the isolation is committed.

    unsafe: proceed even if a replica may have applied the command.

    Raises NotHalted, CommandApplied, IsolationUnsafe, Unavailable if the shard has no quorum, or OutcomeUnknown if the
    isolation has started but is not committed in time.
    """
    routes = await gateways(addresses)
    answers = await ask_all(routes, "ListHalted")
    rows = {
        node: row
        for node, answer in answers.items()
        if not isinstance(answer, ClusterError)
        for row in answer.halted
        if (row.shard_id, row.node_id) == (shard, node) and row.HasField("document")
        if row.kind != "parked" or (row.raft_index, row.offset) == (index, offset)
    }

    silent = [node for node, answer in answers.items() if isinstance(answer, ClusterError)]
    halted = [node for node, row in rows.items() if (row.raft_index, row.offset) == (index, offset)]
    if not halted:
        raise NotHalted(
            f"shard {shard} has not halted at command {offset} of entry {index} on any reachable node"
            + (f"; {', '.join(silent)} did not answer" if silent else "")
        )

    node = min(halted, key=lambda each: [rows[each].kind != kind for kind in _ASKED_FIRST])
    fields = {"shard_id": shard, "raft_index": index, "offset": offset, "cause": reason, "unsafe": unsafe}
    for _ in range(POLLS_MAX):
        answer = await ask_one(routes[node], "PoisonCommand", timeout_s=CALL_TIMEOUT_S, **fields)
        if not answer.pending:
            return IsolationResult(node, value_of(answer, "document"), answer.epoch)
        await asyncio.sleep(POLL_S)
    raise OutcomeUnknown(f"the isolation has started on {node}, but shard {shard} has not committed it yet")
