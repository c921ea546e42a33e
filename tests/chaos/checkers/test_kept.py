"""Tests that the history checker tolerates history that a leader could not fetch, but not loss by a move or split."""

from __future__ import annotations

import math
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from chaos.checkers.kept import HistoryDurabilityChecker
from chaos.checkers.violation import Violation
from cluster.node.core.replicas.split_cleanup import SplitCleanupGuard
from tests.node.core.replicas.returning_node import back_after_splits
from tests.node.core.replicas.splitting import AT, CHILD, KEYS, PARENT
from tests.node.core.world import SimulatedNode


def disk_of(node: SimulatedNode) -> SimpleNamespace:
    def keys(family):  # type: ignore[no-untyped-def]
        return [key for key, _ in node.engine.scan(family, b"", b"\xff")]

    return SimpleNamespace(keys=keys, peek=node.engine.get, durable=node.engine.get)


@pytest.mark.slow
@pytest.mark.parametrize("deletes", [False, True])
def test_history_deleted_by_a_split_is_reported_missing(deletes: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    if deletes:
        monkeypatch.setattr(SplitCleanupGuard, "may_drop", lambda *_: True)
    world, only = back_after_splits(AT)
    nodes = {name: SimpleNamespace(name=name, core=node.core, disk=disk_of(node)) for name, node in world.nodes.items()}
    shard_map = world.others(only)[0].core.router.map
    seen = SimpleNamespace(nodes=nodes, running=nodes.values, story=SimpleNamespace(leaving=()))
    seen.scenario = SimpleNamespace(faults=(), aimed=None, archive=None, history_ms=math.inf, splits_ms=(0.0,))
    seen.splits = SimpleNamespace(shard_map=shard_map)
    seen.documents_of = lambda shard: [("tally", key) for key in KEYS if shard_map.shard_of("tally", key) == shard]
    checker = HistoryDurabilityChecker(seen)  # type: ignore[arg-type]

    def apply(now_ms: float, apply=only.core.apply):  # type: ignore[no-untyped-def]
        output = apply(now_ms)
        checker.applied(nodes[only.name])  # type: ignore[arg-type]
        return output

    monkeypatch.setattr(only.core, "apply", apply)

    def cleared() -> bool:
        for node in nodes.values():
            checker.turned(node)  # type: ignore[arg-type]
        return CHILD in only.core.replicas and only.core.replicas[PARENT].stored.leaving is None

    world.run_until(lambda: cleared() and not checker._whole, 120_000)
    if deletes:
        with pytest.raises(Violation, match="no node has the last command"):
            checker.finished()
    else:
        checker.finished()


@pytest.mark.parametrize(
    ("passed", "held", "missed"),
    [
        ([1], [1, 3], True),
        ([1, 2], [1, 2, 3], True),
        ([1, 2], [2, 3], True),
        ([1, 2], [1, 3], False),
        ([1, 2], [1, 2], False),
        ([1, 2, 3], [1, 2, 3], True),
    ],
    ids=["both at once", "no move", "first is moved", "second is moved", "third is moved", "stayed at one more split"],
)
def test_a_row_that_passes_two_splits_is_excused_if_its_last_shard_moved(
    passed: list[int], held: list[int], missed: bool
) -> None:
    """Its document went from shard 1 to 2 to 3. passed: the shards that had the row at a split. held: those that stay."""
    replicas = {shard: SimpleNamespace(id=shard, replica=1) for shard in held}
    seen = SimpleNamespace(running=lambda: [SimpleNamespace(name="n1", core=SimpleNamespace(replicas=replicas))])
    seen.scenario = SimpleNamespace(faults=(), aimed=None, archive=None, history_ms=math.inf)
    seen.splits = SimpleNamespace(shard_map=SimpleNamespace(shard_of=lambda space, key: 3))
    checker = HistoryDurabilityChecker(seen)  # type: ignore[arg-type]
    checker._passed = {("n1", shard, 1, 0): {b"mark"} for shard in passed}  # type: ignore[misc]
    assert checker._left_by_split(("tally", "k"), b"mark") is missed


@pytest.mark.parametrize("replaced", [False, True])
def test_a_member_that_was_offline_excuses_lost_history_only_if_it_was_replaced(replaced: bool, monkeypatch) -> None:
    """If it has stayed, then a healthy replica was removed with the only copy."""
    leader = SimpleNamespace(id=1, replica=1, leads=True, stored=SimpleNamespace(lacking=True, asked_in_vain=False))
    leader.raft = SimpleNamespace(configuration=SimpleNamespace(places=[(1, "n1"), (2, "n2")]))
    waiting = SimpleNamespace(name="n1", core=SimpleNamespace(replicas={1: leader}, liveness=SimpleNamespace(_peers={})))
    away = SimpleNamespace(name="n2", core=SimpleNamespace(replicas={} if replaced else {1: SimpleNamespace(id=1, replica=2)}))
    seen = SimpleNamespace(nodes={}, running=lambda: [waiting, away], story=SimpleNamespace(leaving=()))
    seen.scenario = SimpleNamespace(faults=(), aimed=None, archive=None, history_ms=math.inf, splits_ms=())
    seen.splits = SimpleNamespace(shard_map=SimpleNamespace(shard_of=lambda space, key: 1))
    checker = HistoryDurabilityChecker(seen)
    monkeypatch.setattr(checker, "_documents", lambda: [(("tally", "k"), b"a chain that no row leads to", b"")])
    checker.turned(waiting)
    with nullcontext() if replaced else pytest.raises(Violation, match="no node has the last command"):
        checker.finished()
