"""Tests that the archive checker distinguishes missing, wrong or premature entries from those that a node had to drop."""

from __future__ import annotations

from collections import Counter, defaultdict
from types import SimpleNamespace

import pytest

from chaos.checkers.archive import Archive
from chaos.checkers.violation import Violation
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.node.core.archiving.logs import CODE_PATIENCE_MS
from cluster.raft.configuration import encode
from cluster.raft.messages import Configuration, Run
from cluster.shard.archive.logs import LogPart, encode_log
from cluster.shard.archive.names import code_name, log_name
from cluster.shard.model.entries import CommandKind, LogCommand

SHARD = ShardId(1)
CONFIGURED = encode(Configuration((ReplicaId(1),)))


class Shipped:
    """A checker that knows ten committed entries, and a node whose log it watches."""

    def __init__(self) -> None:
        committed = {index: (Term(1), b"%d" % index) for index in range(1, 11)} | {4: (Term(1), CONFIGURED)}
        self.marks: Counter[str] = Counter()
        self.hold = SimpleNamespace(released=False)
        raft, cache = SimpleNamespace(snapshot=SimpleNamespace(index=0)), SimpleNamespace(generation=0)
        self.replica = SimpleNamespace(replica=ReplicaId(1), raft=raft, cache=cache, archive=self.hold)
        self.node = SimpleNamespace(name=NodeId("n1"), core=SimpleNamespace(replicas={SHARD: self.replica}), clock_ms=0.0)
        self.commands: dict[tuple[ShardId, int], list[LogCommand]] = defaultdict(list)
        consensus = SimpleNamespace(committed={SHARD: committed}, commands=self.commands)
        world = SimpleNamespace(consensus=consensus, marks=self.marks, running=list, nodes={self.node.name: self.node})
        world.scenario = SimpleNamespace(archive=True)
        world.erased = SimpleNamespace(secrets={})
        self.checker = Archive(world)  # type: ignore[arg-type]
        self.checker.applied(self.node)  # type: ignore[arg-type]

    def ship(self, first: int, last: int, term: int = 1) -> None:
        payloads = [b"" if index == 4 else b"%d" % index for index in range(first, last + 1)]
        part = LogPart(SHARD, (), LogIndex(first), LogIndex(last))
        name = log_name(0, self.node.name, 1, 1)
        self.checker.stored(name, encode_log("", 1, [(part, [Run(LogIndex(first), Term(term), payloads)])]))

    def cut(self, through: int) -> None:
        self.replica.raft.snapshot.index = through
        self.checker.applied(self.node)  # type: ignore[arg-type]


def test_committed_entries_may_be_archived_twice() -> None:
    shipped = Shipped()
    shipped.ship(1, 6)
    shipped.cut(6)
    shipped.ship(5, 10)
    shipped.checker.finished()
    assert shipped.marks == {"archive_overlaps": 1}


def test_an_archived_entry_must_be_committed_and_identical() -> None:
    with pytest.raises(Violation, match="uncommitted entry 11 of shard 1"):
        Shipped().ship(9, 11)
    with pytest.raises(Violation, match=r"entry 1 of shard 1 in .* differs"):
        Shipped().ship(1, 2, term=2)


def test_a_log_is_truncated_only_where_it_is_archived() -> None:
    shipped = Shipped()
    shipped.ship(1, 5)
    with pytest.raises(Violation, match="n1 truncated entries 6 to 7 of shard 1"):
        shipped.cut(7)


def test_a_gap_is_allowed_only_after_a_node_released_its_backlog() -> None:
    shipped = Shipped()
    shipped.ship(1, 2)
    with pytest.raises(Violation, match="skips entries 3 to 5 of shard 1, which no replica abandoned"):
        shipped.ship(6, 10)
    shipped.hold.released = True
    shipped.cut(5)
    shipped.ship(6, 10)
    shipped.checker.finished()
    assert shipped.marks == {"archive_gaps": 1}


def test_every_entry_is_eventually_archived() -> None:
    shipped = Shipped()
    shipped.ship(1, 8)
    with pytest.raises(Violation, match="entries 9 to 10 of shard 1 were never archived"):
        shipped.checker.finished()


@pytest.mark.parametrize("comes", [True, False])
def test_commands_wait_for_their_code_but_not_indefinitely(comes: bool) -> None:
    shipped, code = Shipped(), bytes(range(32))
    shipped.commands[(SHARD, 2)] = [LogCommand(int(CommandKind.CREATE), "space", "key", "", b"{}", "who", b"", 0, 0, code)]
    shipped.checker.entry_committed(shipped.commands[(SHARD, 2)])
    shipped.node.clock_ms += CODE_PATIENCE_MS - 1
    shipped.ship(1, 1)
    with pytest.raises(Violation, match="archived without the code 000102"):
        shipped.ship(2, 3)
    if comes:
        shipped.checker.stored(code_name(code), b"")
    else:
        shipped.node.clock_ms += 1
    shipped.ship(2, 3)
