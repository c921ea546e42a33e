"""Sends a node's own commands: to the system document, which holds the cluster metadata, and to documents for admin calls.

They take the same path as client commands. An idempotency key ensures that a retried command runs at most once.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from itertools import count
from typing import Any

import msgspec

from cluster import errors
from cluster.errors import (
    Applied,
    ClusterError,
    CodeMissing,
    HandlerRefused,
    NotLeader,
    OutcomeUnknown,
    StaleRoute,
    Transferring,
    Unavailable,
    UnknownDocument,
    UnknownNode,
)
from cluster.errors.wording import reworded
from cluster.foundation.access import on_behalf_of
from cluster.foundation.session.failures import error_of
from cluster.foundation.session.identity import IDENTITY_BYTES
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import SYSTEM_KEY, SYSTEM_SPACE, Principal
from cluster.node.core.node_core import NodeCore
from cluster.shard.map import nodes as registry
from cluster.shard.map.nodes import Nodes, RegisteredNode
from cluster.shard.system.program import OPERATOR

COMMAND_TIMEOUT_MS = 10_000.0
COMMAND_ATTEMPTS_MAX = 40
IN_DOUBT_S = 8.0
"""The minimum time for which a command with an unknown outcome is retried, because only this node has its idempotency key. It
is longer than an election and shorter than the client timeout.
"""
COMPILING_S = 6.0
"""How long a command waits for the leader to compile its code. Callers have their own timeouts, and can retry."""
VERSION_POLL_MS = 10
VERSION_POLLS_MAX = 1000
PAUSE_MS_MIN = 50

Ask = Callable[[Operation, float], Awaitable[Reply]]
"""Runs one operation through this node, with a timeout in milliseconds. Raises TimeoutError."""


class SystemDocumentClient:
    """A node's client for the system document, which holds the cluster metadata.

    entropy: returns n random bytes.
    sender: the principal that the document sees as the sender.
    """

    def __init__(
        self, core: NodeCore, ask: Ask, entropy: Callable[[int], bytes] = os.urandom, sender: Principal = OPERATOR
    ) -> None:
        self._core = core
        self._ask = ask
        self._entropy = entropy
        self.sender = sender

    def on_behalf_of(self, caller: str) -> SystemDocumentClient:
        """Return a client whose messages are attributed to `caller`."""
        return SystemDocumentClient(self._core, self._ask, self._entropy, on_behalf_of(caller))

    def registered_node(self, name: str) -> RegisteredNode:
        """Look up a node, even a removed one. Raises UnknownNode, or Unavailable if the registry does not exist yet."""
        return registry.get(self._registry(), name)

    def nodes_on(self, host: str) -> Nodes:
        """Return the members with this `host` label, or else the removed nodes with it. Raises like `registered_node`."""
        nodes = self._registry()
        found = tuple(each for each in nodes if each.host_label == host)
        if not found:
            labels = ", ".join(sorted({each.host_label for each in nodes if each.belongs} - {""})) or "none"
            raise UnknownNode(f"no node has the host label {host!r}; labels in use: {labels}")
        return tuple(each for each in found if each.belongs) or found

    def _registry(self) -> Nodes:
        nodes = self._core.metadata.current.nodes
        if not nodes:
            raise Unavailable("this cluster is still bootstrapping", retry_after_ms=500)
        return nodes

    async def send(self, channel: str, payload: dict[str, Any]) -> dict[str, Any]:
        """Send a message with retries, and return the response. Raises ClusterError."""
        body = msgspec.json.encode(payload)
        operation = Operation(1, Kind.SEND, SYSTEM_SPACE, SYSTEM_KEY, str(self.sender), channel, body)
        reply = await send_until_answered(self._ask, operation, also_retry=UnknownDocument.reason, entropy=self._entropy)
        answer: dict[str, Any] = msgspec.json.decode(reply.payload)
        return answer

    async def decide(self, channel: str, payload: dict[str, Any]) -> dict[str, Any]:
        """Commit a metadata change, and wait until this node has applied it. Raises ClusterError; see `refusal_of`."""
        try:
            answer = await self.send(channel, payload)
        except HandlerRefused as refused:
            raise refusal_of(refused) from None
        await self.wait_for_version(answer["version"])
        return answer

    async def catch_up(self) -> None:
        """Wait until this node's metadata includes all changes committed so far. Raises ClusterError, without side effects."""
        operation = Operation(1, Kind.READ, SYSTEM_SPACE, SYSTEM_KEY, str(OPERATOR))
        try:
            reply = await send_until_answered(self._ask, operation, also_retry=UnknownDocument.reason, keyed=False)
            await self.wait_for_version(msgspec.json.decode(reply.payload)["version"])
        except (OutcomeUnknown, Unavailable) as error:
            raise Unavailable(f"cannot fetch the latest cluster metadata: {error.message}", retry_after_ms=1000) from None

    async def wait_for_version(self, version: int) -> None:
        """Wait until this node's metadata has reached `version`. Raises Unavailable on timeout."""
        for _ in range(VERSION_POLLS_MAX):
            if self._core.metadata.current.version >= version:
                return
            await asyncio.sleep(VERSION_POLL_MS / 1000)
        raise Unavailable(
            "the change is committed, but this node has not applied it yet", applied=Applied.YES, retry_after_ms=1000
        )


def refusal_of(refused: HandlerRefused) -> ClusterError:
    """Reconstruct the system document's error, without its details. Returns `refused` if it is not from `cluster.errors`."""
    kind = getattr(errors, refused.details.get("name", ""), None)
    if isinstance(kind, type) and issubclass(kind, ClusterError):
        return kind(refused.message)
    refused.message = reworded(refused.details.get("name", ""), refused.message)
    return refused


async def send_until_answered(
    ask: Ask,
    operation: Operation,
    also_retry: str = "",
    *,
    keyed: bool = True,
    entropy: Callable[[int], bytes] = os.urandom,
) -> Reply:
    """Send a command, and retry it after retryable errors.

    keyed: whether all attempts share one idempotency key.
    also_retry: the reason of one more error to retry, although it is not marked retryable.

    Raises ClusterError. If the command may have run or may still run, that is OutcomeUnknown, or Unavailable with `applied`
    unknown.
    """
    operation.session = b""
    if keyed:
        operation.session = entropy(IDENTITY_BYTES)
    began_s = asyncio.get_running_loop().time()
    in_doubt = False

    for attempt in count(1):
        try:
            reply = await ask(operation, COMMAND_TIMEOUT_MS)
        except TimeoutError:
            raise OutcomeUnknown(f"{operation.space}/{operation.key} did not respond in time") from None
        failure = reply.failure
        if failure is None:
            return reply

        last = error_of(failure)
        if not failure.retryable and failure.reason != also_retry:
            raise last
        in_doubt |= last.applied is Applied.UNKNOWN
        past_s = asyncio.get_running_loop().time() - began_s
        if failure.reason == CodeMissing.reason and past_s > COMPILING_S:
            break
        if attempt >= COMMAND_ATTEMPTS_MAX and (not in_doubt or past_s >= IN_DOUBT_S):
            break
        await asyncio.sleep(max(failure.retry_after_ms, PAUSE_MS_MIN) / 1000)

    if in_doubt:  # otherwise the caller would retry under a new key, and the command could run twice
        raise Unavailable(last.message, applied=Applied.UNKNOWN, retry_after_ms=last.retry_after_ms) from last
    if isinstance(last, NotLeader | StaleRoute | Transferring):  # callers do no routing, and retry only Unavailable
        raise Unavailable(last.message, retry_after_ms=last.retry_after_ms) from last
    raise last
