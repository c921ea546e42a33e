"""Tests for archiving old commands: the objects lead up to the first remaining row, and never span or lead up to a gap."""

import pytest

from cluster.ids import DocumentId
from cluster.node.core.archiving import history
from cluster.node.core.archiving.history import HistoryShipper
from cluster.shard.archive.history import decode_history, history_folder, parse_history_name
from cluster.shard.archive.names import DAY_MS, day_of
from cluster.shard.model.entries import CommandKind, row_time_ms
from tests.node.core.archiving.stub_node import CLUSTER, START_MS, Node, make_command, make_row

LINKED = {"before": b"link", "after": b"link"}


def start(*rows):
    """Return a node whose documents a and b have rows of two commands, a day apart. A row is its position and its fields."""
    node = Node(1)
    node.shipper, node.arrived = HistoryShipper(node.metadata, node.cluster_id, "n1", 7, node.uploads, DAY_MS), []
    node.shipper.on_arrived = node.arrived.append
    for number, (epoch, index, *fields) in enumerate(rows, 1 - len(rows)):
        for key in "ab":
            body = make_row(at_ms=START_MS + number * DAY_MS, **LINKED | dict(*fields))
            node.put_row(node.replicas[1], key, (epoch, index), body, count=2)
    return node


def is_archived(node, key="a", wall_ms=START_MS):
    store, document = node.replicas[1].stored.history, DocumentId("s", key)
    return node.shipper.has(store, wall_ms, document, store.last(document))


def archive(node, key="a"):
    """Archive all rows but the last. Return the start, the end and the rows' first indexes of each new object."""
    for _ in range(10):
        if is_archived(node, key):
            break
        assert not is_archived(node, key)
        assert len(node.uploads.outgoing) == 1
        assert node.shipper.waits
        node.serve()

    objects = []
    for name in node.take_asked(history_folder(CLUSTER, DocumentId("s", key))):
        parsed, rows = parse_history_name(name), decode_history(name, node.store.read(name), CLUSTER)
        assert parsed.day == day_of(row_time_ms(rows[-1][2]))
        objects.append((parsed.start, parsed.until, [index for index, _, _ in rows]))
    return objects


@pytest.mark.parametrize(
    ("rows", "objects"),
    [
        ([(1, 1)], []),
        ([(1, 1), (1, 3), (1, 5), (1, 7)], [((1, 1), (1, 7), [1, 3, 5])]),
        ([(1, 1), (1, 4), (1, 6), (1, 9), (1, 11), (1, 13)], [((1, 9), (1, 13), [9, 11])]),
        ([(1, 1), (1, 3), (1, 6)], []),
        ([(1, 1), (1, 3), (2, 1), (2, 3)], [((1, 1), (2, 1), [1, 3]), ((2, 1), (2, 3), [1])]),
        ([(1, 1), (2, 1, {"before": b"other"}), (2, 3)], [((2, 1), (2, 3), [1])]),
        ([(1, 1), (2, 1, {"before": b"other", "command": make_command(CommandKind.THAW)})], [((1, 1), (2, 1), [1])]),
    ],
)
def test_an_object_holds_contiguous_rows_of_one_epoch(rows, objects):
    node = start(*rows)

    assert archive(node) == objects
    assert len(node.arrived) == len(objects)
    assert is_archived(node)


def test_a_long_history_takes_several_objects(monkeypatch):
    monkeypatch.setattr(history, "OBJECT_BYTES", 1)
    node = start((1, 1), (1, 3), (1, 5))

    assert archive(node) == [((1, 1), (1, 3), [1]), ((1, 3), (1, 5), [3])]
    assert [parse_history_name(name)[-3:] for name in node.store.objects] == [("n1", 7, 1), ("n1", 7, 2)]


def test_progress_holds_for_one_document_in_one_archive():
    node = start((1, 1), (1, 3))
    assert archive(node)
    assert not archive(node)
    assert archive(node, "b")

    node.shipper.start_over()
    assert archive(node, "b")


def test_expired_commands_need_no_upload_and_an_ended_archive_accepts_none():
    node = start((1, 1), (1, 3))
    node.uploads.end("ended")

    assert is_archived(node, wall_ms=START_MS + DAY_MS + 1)
    assert not is_archived(node, wall_ms=START_MS + DAY_MS)
    assert not node.shipper.waits
