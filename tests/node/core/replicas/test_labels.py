"""Tests for the labels of retired copies, and for whether a running replica covers one."""

from types import SimpleNamespace as Stub

import pytest
from msgspec.structs import replace

from cluster.node.core.replicas.labels import UNKNOWN, covers, has_entries, labels_of_stopped
from cluster.raft.lineage import UNFORKED, Lineage
from cluster.raft.messages import Configuration
from cluster.shard.faults.salvage import Unsalvageable
from cluster.shard.files.state import Files
from cluster.shard.map.map import Shard, Split
from cluster.shard.messages.copies import Label
from cluster.shard.model.entries import SplitEntry
from cluster.shard.persistence.snapshot import MissingHistory
from cluster.shard.persistence.split_data import NO_HEIR, SplitChild
from cluster.shard.recovery.sources import TERMS_SKIPPED
from cluster.shard.recovery.surveys import NO_GAP
from cluster.shard.storage.memory import MemoryEngine

LABEL = Label(start=0, end=100, log_start=0, line=0, index=5, term=2, history_through=5, history_gap=NO_GAP, is_intact=True)
UPPER = replace(LABEL, start=50)
"""The half of that label which a split has since moved to a child."""
RECOVERY = 2 + TERMS_SKIPPED
GONE = None
"""The term of an entry that has been truncated from the start of a log."""


def replica(terms=(1, 1, 2, 2, 2), committed=0, owns=(0, 100), fork=0, timeline=7, gap=None, names=(), partial=None):
    """A running replica whose entries have these terms."""
    known = {index: term for index, term in enumerate(terms, 1) if term is not GONE}
    lineage = Lineage((fork,), (timeline,)) if fork else UNFORKED
    raft = Stub(term_of=known.__getitem__, commit_index=committed, configuration=Stub(lineage=lineage, voters=(1,)))
    stored = Stub(lacking=gap and MissingHistory(*gap, b""), names_file=names.__contains__, partial=partial)
    stored.named_files = lambda after, limit: (names, b"")
    return Stub(
        id=1, raft=raft, applied=0, shard=Stub(start=owns[0]), cache=Stub(interval=owns), stored=stored, wants_snapshot=False
    )


ENTRIES = {
    "the same log": (replica(), LABEL, True),
    "a longer log": (replica((1, 1, 2, 2, 2, 3)), LABEL, True),
    "a shorter log": (replica((1, 1, 2, 2), 4), LABEL, False),
    "a truncated log": (replica((GONE,) * 5 + (2,), 6), LABEL, True),
    "a stale tail": (replica((1, 1, 1, 1, 1, 1), 2), LABEL, False),
    "a committed tail of a later term": (replica((1, 1, 2, 3), 4), LABEL, True),
    "an uncommitted tail of a later term": (replica((1, 1, 2, 3, 3), 3), LABEL, False),
    "an unknown term at a committed entry": (replica(committed=5), replace(LABEL, term=UNKNOWN), True),
    "an unknown term at an uncommitted entry": (replica(committed=4), replace(LABEL, term=UNKNOWN), False),
    "a child for its parent": (replica((GONE,) * 5 + (2,), 6, owns=(50, 100)), UPPER, True),
    "a child for hashes that it never had": (replica(owns=(50, 100)), LABEL, False),
    "a parent before its split": (replica(), UPPER, True),
    "a parent after its split": (replica(owns=(0, 50)), UPPER, False),
    "a parent for its child": (replica(committed=5), replace(UPPER, log_start=50), False),
    "a fork after the label": (replica((1, 1, 2, 2, 2, RECOVERY), 6, fork=6), LABEL, True),
    "a fork within the label": (replica((GONE,) * 5 + (RECOVERY,), 6, fork=5), LABEL, False),
    "a label from a later timeline": (replica(committed=5), replace(LABEL, line=7), False),
    "a label from a sibling timeline": (replica(committed=5, fork=3, timeline=8), replace(LABEL, line=7), False),
    "a label from the same later timeline": (replica(fork=3), replace(LABEL, line=7), True),
    "a recovery from a stale tail": (replica((1, 1, 1, 1, 1, RECOVERY), 6, fork=6), LABEL, False),
    "a recovery from a newer tail": (replica((1, 1, 2, 3, 3, RECOVERY), 6, fork=6), LABEL, True),
    "padding before a fork": (replica((1, 1, 2, RECOVERY, RECOVERY, RECOVERY), 6, fork=6), LABEL, False),
}


@pytest.mark.parametrize(("witness", "label", "expected"), ENTRIES.values(), ids=ENTRIES)
def test_a_replica_has_the_entries_of_a_label_only_in_its_own_ancestry(witness, label, expected):
    assert has_entries(witness, label) == expected


COVERS = {
    "everything": (replica(), {}, False, True),
    "missing entries": (replica((1, 1, 2)), {}, True, False),
    "a history gap in the label": (replica(gap=(4, 9)), {}, False, False),
    "a history gap after the label": (replica(gap=(5, 9)), {}, False, True),
    "a history gap that the copy cannot fill": (replica(gap=(0, 5)), {}, True, True),
    "a missing file": (replica(names=["f"]), {"lacking": {"f": 1}}, False, False),
    "a file that the archive may have": (replica(names=["f"]), {"away": {"f": 1}}, False, False),
    "a log that a snapshot is about to replace": (replica(partial=Stub()), {}, False, False),
    "a missing file of another shard": (replica(), {"lacking": {"f": 1}}, False, True),
    "a file that no node has": (replica(names=["f"]), {"lacking": {"f": 1}, "gone": ["f"]}, False, True),
    "files that are not checked yet": (replica(names=["f"]), {"unread": [1]}, False, False),
}


@pytest.mark.parametrize(("witness", "files", "has_copied_history", "expected"), COVERS.values(), ids=COVERS)
def test_a_replica_covers_a_label_only_with_its_history_and_large_files(witness, files, has_copied_history, expected):
    known = Files(MemoryEngine())
    for name, value in files.items():
        setattr(known, name, value)
    assert covers(witness, LABEL, known, has_copied_history=has_copied_history) == expected


def salvage(lineage=UNFORKED, **changes):
    """A stopped replica that has applied 5 of its 9 entries."""
    log = {"last_index": 9, "last_term": 2, "log": Stub(last_index=9), "configuration": Stub(lineage=lineage), "splits": []}
    state = {"applied": 5, "saved": 5, "damaged_through": 0, "history_gap": NO_GAP, "leaving": None}
    return Stub(**{**log, **state, **changes})


def split(at, index, voters=(1,)):
    return SplitEntry(1, Split(1, at, 2), 100, Configuration(voters)), index


LABELS = {
    "intact": (salvage(), [(0, 100, 0, 9, 2, 5)]),
    "empty": (salvage(last_index=0, applied=0, saved=0), []),
    "corrupt entries": (salvage(last_index=6, damaged_through=9), [(0, 100, 0, 9, UNKNOWN, 5)]),
    "checkpoints ahead of the log": (salvage(saved=12), [(0, 100, 0, 12, UNKNOWN, 5)]),
    "corrupt checkpoints": (Unsalvageable("bad checksum", 7, 9, log_unreadable=False), [(0, 100, 7, 9, UNKNOWN, 0)]),
    "the next entry is a split": (salvage(splits=[split(50, 6)]), [(0, 50, 0, 9, 2, 5), (50, 100, 0, 6, UNKNOWN, 7)]),
    "two later splits": (
        salvage(splits=[split(50, 7), split(20, 8)]),
        [(0, 20, 0, 9, 2, 5), (20, 50, 0, 8, UNKNOWN, 5), (50, 100, 0, 7, UNKNOWN, 5)],
    ),
    "a cession after a fork": (
        salvage(Lineage((8,), (7,)), splits=[split(50, 9, voters=())]),
        [(0, 50, 7, 9, 2, 5), (50, 100, 0, 7, UNKNOWN, 5)],
    ),
    "an unfinished handover": (salvage(leaving=SplitChild(2, 200, 3)), [(0, 100, 0, 9, 2, 5), (100, 200, 0, 4, UNKNOWN, 5)]),
    "the remains of a released range": (salvage(leaving=SplitChild(NO_HEIR, 200, 3)), [(0, 100, 0, 9, 2, 5)]),
}
"""Each label is given as (start, end, line, index, term, history_through)."""


@pytest.mark.parametrize(("stopped", "expected"), LABELS.values(), ids=LABELS)
def test_a_label_ends_at_the_last_entry_that_can_affect_its_range(stopped, expected):
    labels = labels_of_stopped(Shard(1, 0, 100, 1, ()), stopped)
    assert [(each.start, each.end, each.line, each.index, each.term, each.history_through) for each in labels] == expected
