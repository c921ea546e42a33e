"""Checks code upgrades: each document passes through every version once, without losing data.

The upgrades of a document are consecutive, and by the end of a run each upgrade hook has run once. No message runs on older
code than it was validated against, unless the document was deleted in the meantime and recreated by a leader that knew only
older code. Other checkers compare the replicas.
"""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.busy import running_document
from chaos.checkers.checker import WorkloadChecker
from chaos.checkers.history import Name
from chaos.checkers.violation import Violation
from cluster.documents.deploy.bundle import code_hash
from cluster.errors import StorageDamaged
from cluster.foundation.session.operations import Kind, Reply
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.replica import ShardReplica

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

SPACE = "ledger"
Incarnation = tuple[Name, int]
"""A document in one epoch."""


class Upgrades(WorkloadChecker):
    """A checker that verifies that each document is upgraded through consecutive code versions, and to each version only once.

    The checker also deploys those versions.

    bundles: all versions of the code, oldest first. The first is deployed during warm-up.
    """

    def __init__(self, world: World, bundles: list[bytes]) -> None:
        super().__init__(world)
        self._bundles = bundles
        self._versions = {code_hash(bundle): place for place, bundle in enumerate(bundles)}
        self._at: dict[tuple[Incarnation, bytes], tuple[int, int]] = {}
        self._reached: dict[Name, dict[int, int]] = {}
        self._deployed = 1
        self._waiting = 0

    def deploy(self) -> None:
        """Deploy the next version. An operator waits for one deployment before the next."""
        self._waiting += 1
        if self._waiting == 1:
            self._ask()

    def _ask(self) -> None:
        payload = {"space": SPACE, "bundle": base64.b64encode(self._bundles[self._deployed]).decode()}
        self.world.operate("deploy", Kind.SEND, msgspec.json.encode(payload), self._answered)

    def _answered(self, reply: Reply) -> None:
        # An attempt whose answer was lost may have deployed it. Deploying it again changes nothing and succeeds.
        assert reply.failure is None, reply.failure
        self.world.marks["versions_deployed"] += 1
        self._deployed += 1
        self._waiting -= 1
        if self._waiting:
            self._ask()

    def unfinished(self) -> list[str]:
        """Deployments that are not acknowledged yet."""
        return ["a version is not deployed yet"] if self._waiting else []

    def replica_ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        if command.space != SPACE or command.kind not in (CommandKind.SEND, CommandKind.UPGRADE):
            return
        live = running_document(node, shard, command)
        here, wanted = self._versions[live.code_hash], self._versions[command.code_hash]
        what = f"{command.space}/{command.key} at {live.epoch}.{live.index + 1} on {node.name}"
        if command.kind == CommandKind.SEND:
            reached = self._reached.setdefault((command.space, command.key), {})
            reached[live.epoch] = max(here, reached.get(live.epoch, 0))
            if wanted > max(version for epoch, version in reached.items() if epoch <= live.epoch):
                raise Violation("upgrades", f"{what}: a message for version {wanted + 1} runs on version {here + 1}")
            if wanted < here:
                self.world.marks["messages_of_older_code"] += 1
            return
        if wanted != here + 1:
            raise Violation("upgrades", f"{what}: an upgrade goes from version {here + 1} to version {wanted + 1}")
        step = (((command.space, command.key), live.epoch), command.code_hash)
        if step not in self._at:
            self.world.marks["upgrades"] += 1
        self._reached.setdefault((command.space, command.key), {})[live.epoch] = wanted
        if self._at.setdefault(step, (index, offset)) != (index, offset):
            raise Violation("upgrades", f"{what}: it was upgraded to version {wanted + 1} twice")

    def finished(self) -> None:
        """Check that each upgrade hook of a document ran once, and saw at least as many entries as the previous hook."""
        for node in self.world.running():
            for replica in node.core.replicas.values():
                for name in self.world.documents_of(replica.id) if replica.serves else ():
                    if name[0] == SPACE:
                        self._living(replica, name)

    def _living(self, replica: ShardReplica, name: Name) -> None:
        try:
            live = replica.cache.get(*name)
        except StorageDamaged:
            return  # latent corruption that the node has not read yet
        if live.instance is not None:
            self._content(name, live.epoch, self._versions[live.code_hash])

    def _content(self, name: Name, epoch: int, version: int) -> None:
        view = self.world.final_view(name, self.world.clients[0].name)
        steps: list[int] = view.get("steps", [])
        came = sum(1 for (life, _), _ in self._at.items() if life == (name, epoch))
        if len(steps) != came or came > version:
            raise Violation("upgrades", f"{'/'.join(name)} of version {version + 1} was upgraded {came} times: {steps}")
        if steps != sorted(steps) or (steps and steps[-1] > len(view["entries"])):
            raise Violation("upgrades", f"{'/'.join(name)} lost entries at an upgrade: {steps}, {view['entries']}")
