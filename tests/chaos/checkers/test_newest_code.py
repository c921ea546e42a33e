"""Tests that the code freshness checker depends on a majority of a shard's voters, regardless of other nodes."""

from __future__ import annotations

from collections import Counter
from types import SimpleNamespace
from typing import Any

import pytest

from chaos.checkers.history import NOWHERE, Call
from chaos.checkers.newest_code import SPACE, NewestCode
from chaos.checkers.violation import Violation
from cluster.documents.deploy.bundle import code_hash
from cluster.foundation.session.operations import Consistency, Kind, Reply
from cluster.ids import NodeId, ReplicaId
from cluster.raft.messages import Configuration
from cluster.shard.model.code.compilations import Compilations
from cluster.shard.model.entries import CommandKind, LogCommand

OLD, NEW = b"first", b"second"
PLACES = tuple((ReplicaId(number), NodeId(name)) for number, name in enumerate("abc", 1))


def read_old_view(running: str, compiled: str) -> None:
    """Somebody gets a view of the old code from a shard on a, b and c, in a cluster of five. All know who has compiled."""
    known = Compilations()
    known.own.add(code_hash(NEW))
    for name in compiled:
        known.note_compiled(NodeId(name), code_hash(NEW))
    programs, unborn = SimpleNamespace(compilations=known), SimpleNamespace(alive=False, epoch=0)
    replica = SimpleNamespace(
        services=SimpleNamespace(programs=programs),
        cache=SimpleNamespace(owns=lambda *name: True, get=lambda *name: unborn, unready=SimpleNamespace(busy={})),
        raft=SimpleNamespace(configuration=Configuration(tuple(dict(PLACES)), places=PLACES)),
    )
    shared = {"programs": programs, "metadata": SimpleNamespace(find_space=lambda name: None)}
    cores = {name: SimpleNamespace(**shared, replicas={1: replica} if name in "abc" else {}) for name in "abcde"}
    nodes: Any = {name: SimpleNamespace(name=name, up=name in running, lives=1, core=core) for name, core in cores.items()}
    world: Any = SimpleNamespace(
        scenario=SimpleNamespace(authored=None),
        nodes=nodes,
        now_ms=0.0,
        marks=Counter(),
        divergences=SimpleNamespace(differs=lambda name, epoch: False),
    )
    checker = NewestCode(world, [OLD, NEW])
    for node in nodes.values():
        checker.booted(node)
    checker.replica_ran(
        nodes["a"], 1, 1, 0, LogCommand(CommandKind.CREATE, SPACE, "k", "", b"{}", "c0@sim", b"", 0, 0, code_hash(OLD))
    )
    call = Call(1, "c0", Kind.READ, (SPACE, "k"), "", b"", Consistency.LINEARIZABLE, False, 0.0, NOWHERE, NOWHERE)
    checker.asked(call)
    call.reply = Reply(1, 1, 1)
    checker.answered(call)


@pytest.mark.parametrize(("running", "compiled"), [("abcde", "abcde"), ("abcde", "ab"), ("ab", "ab"), ("a", "abc")])
def test_a_leader_that_knows_of_a_majority_serves_no_old_code(running: str, compiled: str) -> None:
    with pytest.raises(Violation, match="received the view of version 1"):
        read_old_view(running, compiled)


@pytest.mark.parametrize(("running", "compiled"), [("a", "a"), ("abcde", "ade")])
def test_a_leader_serves_old_code_while_only_a_minority_can_run_the_new(running: str, compiled: str) -> None:
    read_old_view(running, compiled)
