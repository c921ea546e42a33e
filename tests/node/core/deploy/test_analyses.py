"""Tests for code that must be analyzed outside the node core before documents can use it."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.errors import CodeMissing, InvalidBundle
from cluster.foundation.session.operations import Kind
from cluster.node.admin.shards.replays import replaying_replicas
from cluster.node.core.deploy.analyses import ANALYSES_KEPT_MAX, AnalysedLoader
from cluster.shard.system.program import bundle_hash
from tests.node.core.deploy.versions import SECOND, code_of, deploy
from tests.node.core.tally import BUNDLE, TallyLoader
from tests.node.core.world import SimulatedNode, World


class _Cluster:
    """A cluster in which analyses end at once, or on `held` nodes when the test says so."""

    def __init__(self) -> None:
        self.held: set[SimulatedNode] = set()
        self.loaders: dict[SimulatedNode, AnalysedLoader] = {}
        self.world = World(loader=self._loader)
        self.client = self.world.start()
        assert self.client.insist(Kind.CREATE, "a", "", {"amount": 1}).failure is None

    def _loader(self, node: SimulatedNode) -> AnalysedLoader:
        cluster = self

        class Loader(AnalysedLoader):
            def load(self, bundle: bytes):  # type: ignore[no-untyped-def]
                return super().load(bundle) if node in cluster.held else self._loader.load(bundle)

        self.loaders[node] = Loader(TallyLoader())  # type: ignore[arg-type]
        return self.loaders[node]

    def analyse(self, node: SimulatedNode) -> list[bytes]:
        """End the analyses that a node wants. Returns of which code."""
        wanted = self.loaders[node].take_wanted()
        for code_hash, bundle in wanted.items():
            self.loaders[node].store_result(code_hash, bundle)
            node.core.code.on_analysed(code_hash, self.world.now_ms)
        return list(wanted)

    def add(self) -> int:
        reply = self.client.insist(Kind.SEND, "a", "add", {"amount": 1})
        assert reply.failure is None
        return reply.index


def test_documents_are_upgraded_as_soon_as_a_majority_has_analysed_the_code() -> None:
    cluster = _Cluster()
    leader = cluster.world.leader("a")
    cluster.held = {node for node in cluster.world.nodes.values() if node is not leader}
    deploy(cluster.world, cluster.client, SECOND)
    assert cluster.add() == 2, "it serves with its old code"
    assert code_of(cluster.world, "a") == bundle_hash(BUNDLE)
    late = [node for node in cluster.held if bundle_hash(SECOND) in cluster.analyse(node)]
    assert late
    cluster.world.run(20)  # long before the leader asks again
    cluster.add()
    assert code_of(cluster.world, "a") == bundle_hash(SECOND)


def test_a_node_that_restarts_resumes_as_soon_as_its_code_is_analysed() -> None:
    cluster = _Cluster()
    world = cluster.world
    node = next(node for node in world.nodes.values() if node not in (world.leader("a"), cluster.client.node))
    node.crash()
    cluster.add()
    cluster.held = {node}
    node.boot()
    shard = node.core.routing.shard_of("tally", "a")
    world.run_until(lambda: node.core.replicas[shard].health.stalled)
    cluster.add()
    applied = node.core.replicas[shard].applied
    world.run(2_000)
    assert node.core.replicas[shard].applied == applied, "nothing of an entry runs without its code"
    assert cluster.analyse(node) == [bundle_hash(BUNDLE)], "each code is wanted once"
    world.run(20)
    assert len(set(world.records("a"))) == 1


@pytest.mark.parametrize("restarts", [True, False])
def test_a_replica_that_waits_for_code_is_replaying_only_if_the_entries_predate_its_process(restarts: bool) -> None:
    cluster = _Cluster()
    world = cluster.world
    node = next(node for node in world.nodes.values() if node not in (world.leader("a"), cluster.client.node))
    cluster.held = {node}
    world.run(100)
    started_ms = world.now_ms
    if restarts:
        node.crash()
        node.boot()
    else:
        deploy(world, cluster.client, SECOND)
    cluster.add()
    shard = node.core.routing.shard_of("tally", "a")
    world.run_until(lambda: node.core.replicas[shard].health.stalled)
    clocks = {"wall_ms": lambda: world.wall_ms, "monotonic_ms": lambda: world.now_ms, "started_ms": started_ms}
    context = SimpleNamespace(core=node.core, **clocks)
    assert (shard in [row["shard_id"] for row in replaying_replicas(context)]) == restarts
    for row in replaying_replicas(context):
        assert row["progress"]["total"] - row["progress"]["done"] == row["commit_index"] - row["applied_index"]
    cluster.analyse(node)
    world.run_until(lambda: not replaying_replicas(context))


def test_a_new_leader_that_waits_for_code_yields_to_a_voter_that_has_it() -> None:
    """It has to win the election, because it alone has the last entry."""
    cluster = _Cluster()
    world = cluster.world
    old = world.leader("a")
    waiting, ready = world.others(old)
    shard = old.core.routing.shard_of("tally", "a")
    waiting.crash()
    assert world.client(old.name).insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None
    cluster.held = {waiting}
    waiting.boot()
    replica = waiting.core.replicas[shard]
    world.run_until(lambda: replica.health.stalled)
    world.cut_off(old.name, ready.name)
    assert world.client(old.name).insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None
    assert replica.raft.last_index > ready.core.replicas[shard].raft.last_index
    old.crash()
    world.run_until(lambda: ready.core.replicas[shard].serves, within_ms=5_000)
    assert world.client(ready.name).insist(Kind.SEND, "a", "add", {"amount": 1}).index == 4
    assert replica.health.stalled


def test_all_code_is_compiled_however_much_is_analysed_at_once() -> None:
    """The loader keeps few analyses, so waiting bundles could evict each other forever."""
    cluster = _Cluster()
    world = cluster.world
    node = next(node for node in world.nodes.values() if node not in (world.leader("a"), cluster.client.node))
    node.crash()
    bundles = [b"tally %d" % number for number in range(2, ANALYSES_KEPT_MAX + 4)]
    for bundle in bundles:
        deploy(world, cluster.client, bundle)
    cluster.held = {node}
    node.boot()
    hashes = {bundle_hash(bundle) for bundle in bundles}
    world.run_until(lambda: hashes <= cluster.loaders[node]._wanted.keys())
    cluster.analyse(node)
    world.run(20)
    assert hashes <= node.core.programs.compilations.own


def test_code_is_analysed_again_after_eviction_by_newer_code() -> None:
    loader = AnalysedLoader(TallyLoader())  # type: ignore[arg-type]
    bundles = [b"tally %d" % number for number in range(ANALYSES_KEPT_MAX + 1)]
    for bundle in bundles:
        with pytest.raises(CodeMissing):
            loader.load(bundle)
        assert loader.take_wanted() == {bundle_hash(bundle): bundle}
        with pytest.raises(CodeMissing):
            loader.load(bundle)
        assert not loader.take_wanted(), "it is being analysed"
        loader.store_result(bundle_hash(bundle), bundle)
        assert loader.load(bundle).code_hash == bundle_hash(bundle)
    with pytest.raises(CodeMissing):
        loader.load(bundles[0])
    assert loader.take_wanted()


def test_rejected_code_is_not_analysed_again() -> None:
    loader = AnalysedLoader(TallyLoader())  # type: ignore[arg-type]
    loader.store_result(bundle_hash(BUNDLE), InvalidBundle("nothing is right in it"))
    for _ in range(2):
        with pytest.raises(InvalidBundle, match="nothing is right in it"):
            loader.load(BUNDLE)
    assert not loader.take_wanted()
