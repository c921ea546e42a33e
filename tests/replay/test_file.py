"""Tests for the file of an exported history: its rows, its format number, and the epochs that it describes."""

import json

import pytest

from cluster.documents.runtime import Limits
from cluster.errors import InvalidRequest
from cluster.ids import DocumentId, Position
from cluster.replay.file import (
    FORMAT,
    FORMAT_WITH_VERDICTS,
    command_row,
    epoch_at,
    exported,
    limits_of,
    read_export,
    stored_rows,
)
from cluster.replay.gaps import creates
from cluster.shard.model.entries import CommandKind, HistoryRow, LogCommand
from cluster.v1 import admin_pb2


def row(kind="MESSAGE", epoch=1, index=1, **fields):
    fields = {"kind": f"COMMAND_KIND_{kind}", "position": {"epoch": epoch, "index": index}, "code": "OK"} | fields
    return command_row(admin_pb2.HistoryCommand(**fields))


def file_of(*rows):
    return exported(DocumentId("notes", "a"), Position(1, len(rows)), b"", list(rows), {}, whole=True)


def test_a_row_has_limits_and_verdicts_only_if_its_command_had_them():
    assert row(steps_max=5) == row() | {"limits": [5, 0, 0]}
    assert row(verdicts={"org/acme": False}) == row() | {"verdicts": {"org/acme": False}}
    assert not row().keys() & {"limits", "verdicts"}


@pytest.mark.parametrize("limits", [None, Limits(steps_max=5)])
def test_a_stored_command_is_exported_with_the_limits_under_which_it_ran(limits):
    command = LogCommand(CommandKind.SEND, "notes", "a", "add", b"{}", "ann@acme", b"", 0, 0, b"")
    stored = HistoryRow(1, 1, bytes(32), [0], [command], [0], [b""], [0], b"", b"", limits=limits)
    assert list(map(limits_of, stored_rows(1, 1, stored))) == [limits]


def test_only_a_history_with_verdicts_needs_the_newer_format():
    assert file_of(row(), row())["format"] == FORMAT
    assert file_of(row(), row(verdicts={"org/acme": True}))["format"] == FORMAT_WITH_VERDICTS


def test_a_file_of_a_later_format_is_rejected(tmp_path):
    path = tmp_path / "history.json"
    path.write_text(json.dumps(file_of() | {"format": FORMAT_WITH_VERDICTS + 1}))
    with pytest.raises(InvalidRequest, match=f"has format {FORMAT_WITH_VERDICTS + 1}, but this release reads"):
        read_export(path)


@pytest.mark.parametrize(
    ("rows", "epoch"),
    [
        ([("CREATE", 1, 1), ("REPAIR", 2, 5)], 1),
        ([("CREATE", 1, 1), ("REPAIR", 2, 4), ("REPAIR", 3, 5)], 1),
        ([("CREATE", 1, 1), ("REPAIR", 2, 3)], 2),
        ([("CREATE", 1, 1), ("IMPORT", 2, 5)], 2),
        ([("REPAIR", 2, 5)], 2),
    ],
)
def test_an_index_before_a_restore_refers_to_the_epoch_that_it_ended(rows, epoch):
    assert epoch_at(file_of(*(row(*each) for each in rows)), 3, latest=rows[-1][1]) == epoch


def test_only_a_successful_creation_fork_or_import_creates_a_document():
    rows = [row(kind, code=code) for kind in ("CREATE", "FORK", "IMPORT", "MESSAGE", "REPAIR") for code in ("OK", "REFUSED")]
    assert [(each["kind"], each["code"]) for each in rows if creates(each)] == [
        ("create", "OK"),
        ("fork", "OK"),
        ("import", "OK"),
    ]
