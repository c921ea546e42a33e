"""Tests for finding a position in a document's history, and for exporting histories whose beginning is missing."""

import pytest

from cluster.errors import HistoryGap, HistoryTrimmed
from cluster.ids import DocumentId, Position
from cluster.shard.model.entries import CommandKind
from cluster.tools.admin.history import exported_history, holder_of, position_at_time
from cluster.v1.admin_pb2 import HistoryCommand
from tests.tools.stub_nodes import StubNodes

LOBBY = DocumentId("chat", "lobby")


def command_of(text, time_ms):
    """Parse `EPOCH.INDEX KIND`, which may be followed by `failed`, `first` (of its chain) and `history` (of an erasure)."""
    position, kind, *flags = text.split()
    epoch, index = map(int, position.split("."))
    return HistoryCommand(
        position={"epoch": epoch, "index": index},
        kind=CommandKind[kind.upper()].public_name,
        code="REFUSED" if "failed" in flags else "OK",
        payload=b'{"history": true}' if "history" in flags else b"{}",
        starts_chain="first" in flags,
        time_ms=time_ms,
    )


def nodes_with(history, *, deleted=False):
    """Return nodes that have these commands, which ran at the times 10, 20, and so on."""
    commands = [command_of(text, 10 * number) for number, text in enumerate(history.split(","), 1)]
    epochs = sorted({each.position.epoch for each in commands})
    position = commands[-1].position

    def read(request):
        epoch = request.epoch or epochs[-1]
        kept = [each for each in commands if each.position.epoch == epoch]
        page = [each for each in kept if each.position.index >= request.from_index][: request.limit]
        return {"commands": page, "earliest_index": kept[0].position.index, "position": position, "epochs": epochs}

    inspected = {"exists": True, "position": position, "deleted": deleted}
    return StubNodes("n1", "n2", ReadHistory=read, InspectDocument=inspected, GetBundle={})


async def test_a_follower_is_asked_if_the_leader_does_not_respond():
    nodes = StubNodes("n1", "n2")
    nodes.down = {"n1"}
    ask = await holder_of(nodes.routes, LOBBY)
    assert (await ask("GetStatus")).node_id == "n2"


@pytest.mark.parametrize(
    ("history", "time_ms", "position"),
    [
        ("1.1 create, 1.2 send, 1.3 send", 9, None),
        ("1.1 create, 1.2 send, 1.3 send", 10, Position(1, 1)),
        ("1.1 create, 1.2 send failed, 1.3 send", 29, Position(1, 2)),
        ("1.1 create, 1.2 send, 2.3 repair, 3.4 repair", 20, Position(1, 2)),
        ("1.1 create, 1.2 send, 1.5 send", 10, Position(1, 1)),
        ("1.1 create, 1.2 send, 1.5 send", 30, Position(1, 5)),
        ("1.1 create failed", 10, None),
        ("0.1 create failed, 1.1 create", 10, None),
        ("1.3 erase", 10, None),
        ("1.3 erase failed", 10, Position(1, 3)),
        ("1.3 erase history", 10, Position(1, 3)),
    ],
)
async def test_the_position_at_a_time_is_that_of_the_last_command_if_the_document_existed(history, time_ms, position):
    assert await position_at_time(nodes_with(history).routes, LOBBY, time_ms) == position


@pytest.mark.parametrize(
    ("history", "time_ms", "error"),
    [("1.1 create, 1.2 send, 1.5 send", 25, HistoryGap), ("1.4 send, 1.5 send", 5, HistoryTrimmed)],
)
async def test_a_time_at_which_commands_are_missing_has_no_position(history, time_ms, error):
    with pytest.raises(error):
        await position_at_time(nodes_with(history).routes, LOBBY, time_ms)


@pytest.mark.parametrize(
    ("history", "deleted", "kinds", "whole"),
    [
        ("1.1 create first, 1.2 send", False, "create send", True),
        ("5.1 create first, 5.2 send", False, "create send", True),
        ("5.1 create, 5.2 send", False, "create send", False),
        ("1.4 send, 1.5 send", False, "send send", False),
        ("1.1 create failed first, 2.1 create", False, "create create", True),
        ("1.3 erase, 2.1 create", False, "create", False),
        ("1.4 sent, 1.5 forget, 1.6 create failed, 2.1 create", False, "create", False),
        ("1.4 sent, 1.5 send", False, "sent send", False),
        ("1.4 sent", False, "sent", False),
        ("1.4 sent", True, "", False),
        ("1.3 erase", True, "", False),
    ],
)
async def test_an_export_omits_what_reached_only_a_tombstone_and_says_whether_it_is_whole(history, deleted, kinds, whole):
    exported = await exported_history(nodes_with(history, deleted=deleted).routes, LOBBY)
    assert ([row["kind"] for row in exported["commands"]], exported["whole"]) == (kinds.split(), whole)


async def test_the_leader_is_preferred_to_a_follower_that_has_no_more():
    nodes = nodes_with("1.4 send")
    for name, answers in nodes.answers.items():
        answers["InspectDocument"] = answers["InspectDocument"] | {"chain": name.encode()}
    assert (await exported_history(nodes.routes, LOBBY))["chain"] == b"n1".hex()
