"""Checks the demo's document on every node after the run.

The document's history shows whether messages were lost or duplicated: it must contain the creation and then every message
exactly once, in order, with the payload that was sent. The text must match the recording, and all replicas must have identical
checkpoints.
"""

from __future__ import annotations

import asyncio
import json
from dataclasses import dataclass, field
from typing import Any, Final

from chaos.live.processes import LiveCluster
from cluster.client import Consistency
from cluster.ids import Position
from cluster.tools.local.local_cluster import LocalNode

PAGE: Final = 500
CONVERGED_TIMEOUT_S: Final = 60.0


@dataclass(slots=True)
class Audit:
    """The result of checking the demo's document on all nodes.

    lost, duplicated: the number of missing and surplus messages in the history, on the node with the most such errors.
    in_order: whether every message is at its expected index with its payload.
    text_matches: whether every node returns the expected text, for both a linearizable read and a replica read.
    hashes_equal: whether all replicas have the same checkpoint at the same position.
    trouble: a description of each problem.
    """

    lost: int = 0
    duplicated: int = 0
    in_order: bool = True
    text_matches: bool = True
    hashes_equal: bool = True
    position: str = ""
    trouble: list[str] = field(default_factory=list)

    @property
    def passed(self) -> bool:
        """Whether all checks passed."""
        sound = self.in_order and self.text_matches and self.hashes_equal
        return not self.lost and not self.duplicated and sound and not self.trouble


async def audit(live: LiveCluster, space: str, key: str, text: str, payloads: list[bytes]) -> Audit:
    """Check every node. text: the expected text. payloads: the acknowledged messages, in order."""
    found = Audit()
    inspected = await live.converged(space, key, 1 + len(payloads), CONVERGED_TIMEOUT_S)
    positions = {(answer.position.epoch, answer.position.index) for answer in inspected.values()}
    found.position = ", ".join(f"{epoch}.{index}" for epoch, index in sorted(positions))
    if len({answer.record_hash for answer in inspected.values()}) != 1:
        found.hashes_equal = False
        hashes = ", ".join(f"{node} {answer.record_hash.hex()[:16]}" for node, answer in inspected.items())
        found.trouble.append(f"checkpoints differ: {hashes}")
    if len({answer.chain for answer in inspected.values()}) != 1:
        found.hashes_equal = False
        found.trouble.append("hash chains differ")
    await asyncio.gather(*(_check_text(live, node, space, key, text, payloads, found) for node in live.nodes))
    for node in await live.holders(space, key):
        async with live.client(node) as client:
            check_history(node.node_id, await _history(client, space, key), payloads, found)
    return found


async def _check_text(
    live: LiveCluster, node: LocalNode, space: str, key: str, text: str, payloads: list[bytes], found: Audit
) -> None:
    async with live.client(node) as client:
        linearizable = await client.read(space, key)
        local = await client.read(space, key, consistency=Consistency.AT_LEAST, at_least=Position(1, 1 + len(payloads)))
        for how, answer in (("linearizable", linearizable), ("replica read", local)):
            if answer.value["body"] != text:
                found.text_matches = False
                found.trouble.append(f"{node.node_id}, {how}: the text differs at {answer.position}")


async def _history(client: Any, space: str, key: str) -> list[Any]:
    commands: list[Any] = []
    while True:
        answer = await client.admin(
            "ReadHistory", document={"space": space, "key": key}, from_index=1 + len(commands), limit=PAGE
        )
        commands += answer.commands
        if len(answer.commands) < PAGE:
            return commands


def check_history(node: str, commands: list[Any], payloads: list[bytes], found: Audit) -> None:
    """Check that one node's history, a list of HistoryCommand, consists of the creation followed by exactly `payloads`."""
    count = len(commands) - 1
    found.lost = max(found.lost, len(payloads) - count)
    found.duplicated = max(found.duplicated, count - len(payloads))
    if len(commands) != 1 + len(payloads):
        found.trouble.append(f"{node}: the history has {count} messages, but {len(payloads)} were acknowledged")
    for place, (command, payload) in enumerate(zip(commands[1:], payloads, strict=False)):
        if command.code != "OK" or json.loads(command.payload) != json.loads(payload) or command.position.index != place + 2:
            found.in_order = False
            found.trouble.append(
                f"{node}: message {place} does not match the history (index {command.position.index}, {command.code})"
            )
            return
