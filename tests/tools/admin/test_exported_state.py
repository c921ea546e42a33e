"""Tests that a document's current state can be exported even if its history is of no use."""

import pytest

from cluster.errors import HistoryGap
from cluster.tools.admin.history import exported_state
from tests.tools.stored_document import NOTE, StoredNote


async def test_a_history_that_replays_is_exported_as_it_is():
    exported = await exported_state(StoredNote("a", "b").nodes.routes, NOTE, (0, 0), pytest.fail)
    assert (len(exported["commands"]), "record" in exported) == (3, False)


@pytest.mark.parametrize(
    ("missing", "forged", "cause"),
    [
        ({2}, {}, "the history of notes/a is missing the commands from 1.2 to 1.2"),
        ({1}, {}, "the start of the history of notes/a is missing"),
        (set(), {2: {"code": "REFUSED"}}, "the replay of notes/a differs from the log"),
    ],
)
async def test_the_current_state_replaces_a_history_that_does_not_replay(missing, forged, cause):
    note = StoredNote("a", "b")
    note.missing = missing
    note.forged = forged
    for at in ((0, 0), (1, 3)):
        warnings = []
        exported = await exported_state(note.nodes.routes, NOTE, at, warnings.append)
        assert (exported["commands"], "record" in exported, warnings) == ([], True, [f"{cause}; using its current state"])


async def test_the_current_state_never_stands_in_for_an_earlier_one():
    note = StoredNote("a", "b")
    note.missing = {2}
    with pytest.raises(HistoryGap):
        await exported_state(note.nodes.routes, NOTE, (1, 2), pytest.fail)
