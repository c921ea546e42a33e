"""Tests that `moot doc erase` reports how long erased data remains on the disks and in the archive, and what it suggests."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from cluster.errors import Applied, Unavailable, UnknownDocument
from cluster.shard.archive.names import DAY_MS
from tests.cli.scripted import ScriptedNode, typed
from tests.cli.stub_cluster import StubCluster


@pytest.mark.parametrize(
    ("archive", "said"),
    [
        ({}, "leave the disks by 1970-01-03\n"),
        (
            {"archive_clear_ms": 9 * DAY_MS},
            "leave the disks by 1970-01-03, and the archive by 1970-01-10, or later if the document was offloaded there\n",
        ),
        ({"archive_keeps_versions": True}, "the bucket keeps deleted objects as old versions"),
        ({"archive_clear_unknown": True}, "the archive may keep the data"),
        ({"changed_since": True}, "the key's later commands remain"),
        ({"archive_keeps": True}, "the archive keeps everything (archive_days = 0)"),
        ({"key_clear_ms": DAY_MS}, "its key remains in `moot doc log` until 1970-01-02 00:00 UTC"),
    ],
)
async def test_erase_reports_when_the_last_copies_are_deleted(
    node: ScriptedNode, tmp_path: Path, archive: dict[str, Any], said: str
) -> None:
    node.answers["EraseDocument"] = [{"position": {"epoch": 1, "index": 8}, "disks_clear_ms": 2 * DAY_MS, **archive}]
    done = await typed(node, tmp_path, "doc", "erase", "chat/ann", "--reason", "#12")
    assert said in done.out, done.err
    (told,) = node.asked("EraseDocument")
    assert (told["document"], told["reason"], told["history"]) == ({"space": "chat", "key": "ann"}, "#12", False)


async def test_an_erasure_that_is_not_archived_fails_and_asks_for_a_retry(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["EraseDocument"] = [Unavailable("the erasure is applied, but not yet archived", applied=Applied.YES)]
    done = await typed(node, tmp_path, "doc", "erase", "chat/ann", "--reason", "#12")
    assert (done.code, len(node.asked("EraseDocument"))) == (5, 1)
    assert all(words in done.err for words in ("not yet archived", "state was changed", "retry the request"))


@pytest.mark.parametrize("words", ["doc erase chat/typo --reason r", "doc delete chat/typo"])
def test_removing_an_unknown_document_suggests_checking_its_key(monkeypatch, tmp_path, words):
    cluster = StubCluster(monkeypatch, tmp_path)
    cluster.answers["EraseDocument"] = UnknownDocument("chat/typo was never created")
    cluster.delete = lambda space, key: cluster.admin("EraseDocument")
    error = cluster.moot(words, "--json").json["error"]
    assert (error["reason"], error["next"]) == ("UNKNOWN_DOCUMENT", "check the key: moot doc list chat")
