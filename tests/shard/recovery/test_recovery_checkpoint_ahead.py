"""Tests for a reserve whose checkpoints are ahead of its log, and so contain the later commands of only some documents."""

from __future__ import annotations

import pytest

from cluster.ids import LogIndex, Term
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.recovery.surveys import ArchivedHistory
from tests.shard.recovery.surveys import PARENT, live_parent, lost_child, reserve


@pytest.mark.parametrize("complete", [True, False])
@pytest.mark.parametrize("saved", [0, 9])
def test_a_plan_keeps_or_names_the_archived_entries_after_the_log_of_a_reserve(saved: int, complete: bool) -> None:
    first = LogIndex(1 << 62 if complete else 2)
    archived = ArchivedHistory(PARENT, 0, HASH_SPACE, 0, first, Term(1), LogIndex(8), 0, complete)
    child = lost_child([*live_parent(), reserve("a", 5, saved=saved)], [archived])
    assert child.kept[1] >= 8 or "archive has" in child.caution, (child.origin, child.kept, child.caution)
