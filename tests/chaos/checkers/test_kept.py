"""Tests that the history checker requires every row after the loss of one node."""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from contextlib import nullcontext
from types import SimpleNamespace as Stub

import pytest

from chaos.checkers.disk_contents import AppliedCommands
from chaos.checkers.kept import HistoryDurabilityChecker
from chaos.checkers.violation import Violation
from chaos.plans.faults import Wipe
from cluster.shard.storage.engine import Family
from tests.node.core.world import tallies


def disk_of(node, has_history):
    rows = [key for key, _ in node.engine.scan(Family.HISTORY, b"", b"\xff") if has_history]
    return Stub(keys=lambda family: rows, peek=node.engine.get)


@pytest.mark.parametrize(("gone", "is_lost"), [([], False), (["n2"], False), (["n1"], True), (["n1", "n2"], False)])
def test_history_must_survive_the_loss_of_one_node_but_not_of_two(gone, is_lost):
    world, _ = tallies("k", shards=1)
    world.run(200)
    nodes = {
        name: Stub(name=name, core=node.core, gone=name in gone, disk=disk_of(node, has_history=name == "n1"))
        for name, node in world.nodes.items()
    }
    seen = Stub(nodes=nodes, running=nodes.values, marks=Counter(), documents_of=lambda shard: [("tally", "k")])
    seen.scenario = Stub(faults=[Wipe(0, 0, name) for name in gone], aimed=None, archive=None, history_ms=math.inf, lasts_ms=0)
    seen.deletions = Stub(commands=defaultdict(AppliedCommands))
    checker = HistoryDurabilityChecker(seen)
    assert checker.needed
    with pytest.raises(Violation, match="no node has the last command") if is_lost else nullcontext():
        checker.finished()
