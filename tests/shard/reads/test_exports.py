"""Tests that an export lists every existing document once, with its current state, its pack or a problem."""

import msgspec
import pytest

from cluster.documents.runtime import DELETE_CHANNEL
from cluster.foundation.session.operations import Kind
from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE
from cluster.shard.model.entries import CommandKind
from cluster.shard.reads import export_pages
from cluster.shard.reads.export_pages import ExportPage
from tests.shard.apply.operations import offloaded
from tests.shard.persistence.disk import Disk, name


@pytest.fixture
def shard():
    """A cold, a changed, a deleted, a held, a diverged and an uncached document."""
    shard = Disk("abcdef").restart()
    shard.index = 1
    shard.replay(offloaded(shard)[0])
    shard.apply(shard.add("b", 7), shard.command(CommandKind.DELETE, "c", DELETE_CHANNEL))
    shard.cache.unready.hold(name("d"), doubted=False)
    shard.live("e").frozen = FREEZE_AFTER_DIVERGENCE
    return shard


def export(shard, key="", page_size=0):
    pages, token = [], b""
    while token or not pages:
        reply = shard.read(shard.operation(Kind.EXPORT, key, "", token, credit=page_size))
        page = msgspec.json.decode(reply.payload, type=ExportPage)
        pages, token = [*pages, page.documents], page.next_page_token.encode()
    return pages


def test_documents_are_exported_in_their_current_state_without_being_loaded(shard):
    ((cold, changed, held, diverged, uncached),) = export(shard)
    assert (cold.pack, changed.epoch, changed.index, changed.frozen) == ("cold/1", 1, 2, False)
    assert [msgspec.msgpack.decode(each.state) for each in (changed, uncached)] == [[0, 7], [0]]
    assert ("parked" in held.problem, "diverged" in diverged.problem, held.state, diverged.state) == (True, True, b"", b"")
    assert [export(shard, key) for key in "fcx"] == [[[uncached]], [[]], [[]]]
    assert shard.cache.peek("tally", "f") is None


@pytest.mark.parametrize(
    ("limits", "size", "keys"),
    [({}, 4, ["abd", "ef"]), ({"PAGE_DOCUMENTS": 4}, 5, ["abd", "ef"]), ({"PAGE_PACKS": 1}, 0, ["a", "bdef"])],
)
def test_a_page_ends_at_its_limits(shard, limits, size, keys, monkeypatch):
    for limit, value in limits.items():
        monkeypatch.setattr(export_pages, limit, value)
    assert ["".join(each.key for each in page) for page in export(shard, page_size=size)] == keys


@pytest.mark.parametrize(
    ("kind", "key", "channel", "reason"),
    [
        (Kind.EXPORT, "b", "ab12/0", "UNKNOWN_BLOB"),
        (Kind.EXPORT, "x", "ab12/0", "UNKNOWN_BLOB"),
        (Kind.READ, "d", "", "UNAVAILABLE"),
        (Kind.READ, "c", "", "DOCUMENT_DELETED"),
    ],
)
def test_unreferenced_files_and_held_or_deleted_documents_are_not_served(shard, kind, key, channel, reason):
    assert shard.read(shard.operation(kind, key, channel)).failure.reason == reason
