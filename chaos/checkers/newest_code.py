"""Checks that a read or watch that begins after a deployment never returns a view from older code.

A deployment is in effect for a document once every running replica of its shard has compiled the code and knows that a majority
of the voters has too. The same must hold for the earlier versions, through which older documents are upgraded. The number of
nodes that are down is irrelevant. A leader that knows of no such majority must not upgrade (`compiled_code`); like a leader
that is still compiling, it serves the old code.

A node that restarts has lost that knowledge, and must wait to regain it. A deployment is therefore also in effect if all
running nodes knew of it when they started, until the first of them may have given up waiting.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import TYPE_CHECKING, NamedTuple

from chaos.checkers.busy import running_document
from chaos.checkers.checker import WorkloadChecker
from chaos.checkers.configurations import is_quorum
from chaos.checkers.history import Call, Name, Revision
from chaos.checkers.violation import Violation
from cluster.documents.deploy.bundle import code_hash
from cluster.foundation.session.operations import Delta, Kind
from cluster.ids import NodeId
from cluster.shard.apply.upgrades import QUORUM_WAIT_MS
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.replica import ShardReplica

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

SPACE = "ledger"


class _Deployed(NamedTuple):
    """The code version that a read must reflect, and the cluster state from which that version was derived.

    nodes: for each running node, its name, its process incarnation, and the revision number of its state of code compilation.
    That revision number can change when a connection breaks.
    """

    version: int
    nodes: tuple[tuple[NodeId, int, int], ...]


class NewestCode(WorkloadChecker):
    """A checker that verifies that reads and watches that begin after a deployment use the new code.

    bundles: all versions of the code, oldest first.
    """

    def __init__(self, world: World, bundles: list[bytes]) -> None:
        super().__init__(world)
        self._codes = [code_hash(bundle) for bundle in bundles]
        self._since: dict[tuple[Name, int], dict[int, int]] = {}
        """For each epoch of a document: its code versions, by the index at which each took effect."""
        self._asked: dict[Hashable, _Deployed] = {}
        self._starts: dict[NodeId, tuple[float, int]] = {}
        """For each node: when it last started, and the newest version that it knew of then."""
        self._asked_after: dict[Hashable, tuple[float, int]] = {}
        """For each read or watch: the value of `_since_restart` when it began."""

    def booted(self, node: SimulatedNode) -> None:
        space = node.core.metadata.find_space(SPACE)
        version = self._codes.index(space.code_hash) if space is not None and space.code_hash in self._codes else 0
        self._starts[node.name] = self.world.now_ms, version

    def replica_ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        if command.space != SPACE or command.kind not in (CommandKind.CREATE, CommandKind.UPGRADE):
            return
        live = running_document(node, shard, command)
        version, name = self._codes.index(command.code_hash), (command.space, command.key)
        if command.kind == CommandKind.UPGRADE:
            self._since.setdefault((name, live.epoch), {})[live.index + 1] = version
        elif not live.alive:
            self._since.setdefault((name, live.epoch + 1), {})[0] = version  # other replicas may be past an upgrade

    def asked(self, call: Call) -> None:
        """Record the version that a read must reflect, whatever its consistency."""
        if call.kind is Kind.READ:
            self._begin(call.number, call.name)

    def answered(self, call: Call) -> None:
        if call.ok:
            self._shown(call.number, call.name, call.place)

    def watched(self, client: str, watch: int, name: Name) -> None:
        """Record the version that a new watch must reflect."""
        self._begin((client, watch), name)

    def changed(self, client: str, watch: int, delta: Delta) -> None:
        if (client, watch) in self._asked or (client, watch) in self._asked_after:
            self._shown((client, watch), self.world.watches.name_of(client, watch), (delta.epoch, delta.index))

    def _begin(self, asker: Hashable, name: Name) -> None:
        deployed = deployment_in_effect(self.world, self._codes, name) if name[0] == SPACE else None
        if deployed is not None:
            self._asked[asker] = deployed
        if name[0] == SPACE and (restart := self._since_restart())[1]:
            self._asked_after[asker] = restart

    def _shown(self, asker: Hashable, name: Name, place: Revision) -> None:
        """Check the code version of the first view that a read or watch returned, at `place`."""
        deployed, restart = self._asked.pop(asker, None), self._asked_after.pop(asker, None)
        versions = self._since.get((name, place[0]))
        if not (deployed or restart) or versions is None or self.world.divergences.differs(name, place[0]):
            return
        version = versions[max(index for index in versions if index <= place[1])]
        now, wanted = deployment_in_effect(self.world, self._codes, name), 0
        if deployed is not None and now is not None and now.nodes == deployed.nodes:
            wanted = min(deployed.version, now.version)
        if restart == self._since_restart() and self.world.now_ms < restart[0] + QUORUM_WAIT_MS / 2:  # clocks may run fast
            wanted = max(wanted, restart[1])
        if version < wanted:
            what = f"{asker} read {'/'.join(name)} after version {wanted + 1} was deployed"
            raise Violation("newest_code", f"{what}, but received the view of version {version + 1} at {place[0]}.{place[1]}")
        self.world.marks["first_views_of_new_code"] += 1

    def _since_restart(self) -> tuple[float, int]:
        """When the first of the running nodes started, and the newest version that all of them knew of when they started."""
        starts = [self._starts[node.name] for node in self.world.nodes.values() if node.up] or [(0.0, 0)]
        return min(at_ms for at_ms, _ in starts), min(version for _, version in starts)


def deployment_in_effect(world: World, codes: list[bytes], name: Name) -> _Deployed | None:
    """The newest version to which any leader would upgrade a document. None if that is the initial version."""
    running = [node for node in world.nodes.values() if node.up]
    replicas = [replica for node in running for replica in node.core.replicas.values() if replica.cache.owns(*name)]
    version = min((_runnable(replica, codes) for replica in replicas), default=0)
    if not version:
        return None
    return _Deployed(version, tuple((node.name, node.lives, node.core.programs.compilations.revision) for node in running))


def _runnable(replica: ShardReplica, codes: list[bytes]) -> int:
    """The last consecutive version that a replica has compiled and knows a majority of its voters to have compiled."""
    configuration, known = replica.raft.configuration, replica.services.programs.compilations
    for version, code in enumerate(codes[1:]):
        have = {member for member, node in configuration.places if known.has(node, code)}
        if code not in known.own or not is_quorum(have, configuration):
            return version
    return len(codes) - 1
