"""Tests that a node uploads objects to the archive without blocking on the object store."""

from __future__ import annotations

import asyncio
import errno
import logging
import threading
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from cluster.errors import Unavailable
from cluster.node.archive import uploads
from cluster.node.archive.encryption import KeyMissing
from cluster.node.archive.object_store import Created
from cluster.node.archive.uploads import ArchiveUploader
from cluster.node.core.archiving.deletions import DeletionHealth
from cluster.node.core.archiving.uploads import Uploads
from cluster.shard.archive.objects import Upload


class Rig:
    """The thread between a pump that ships `ship(name)` and a store that answers each create as `answers` says."""

    def __init__(self, *answers: Created | Exception) -> None:
        self.answers = list(answers)
        self.created: list[str] = []
        self.open = threading.Event()
        """Until it is set, the store hangs."""
        self.open.set()
        self.uploads = Uploads()
        self.told = asyncio.Event()
        """Set when the pump hears something."""
        loop: Any = SimpleNamespace(on_turn=[], on_stored=self.on_stored)
        self.deletions = DeletionHealth()
        archiver: Any = SimpleNamespace(uploads=self.uploads, deletions=self.deletions, take_uploads=self.uploads.take)
        self.key_missing = ""
        """Why the store cannot be used with the keys of this node."""
        self.looks = 0
        store: Any = SimpleNamespace(create=self.create, check_keys=self.check_keys, probe_deletion=self.probe_deletion)
        store.check_conditional_writes = Mock()
        store.upload_timeout_s = Mock(return_value=0.0)
        self.archiving = ArchiveUploader(loop, archiver, store, "n1", deletes=True)
        (self.turn,) = loop.on_turn

    def check_keys(self) -> None:
        if self.key_missing:
            raise KeyMissing(self.key_missing)

    def probe_deletion(self, node: str) -> bool:
        self.looks += 1
        return True

    def create(self, name: str, body: bytes) -> Created:
        assert body == name.encode()
        self.open.wait()
        self.created.append(name)
        answer = self.answers.pop(0)
        if isinstance(answer, Exception):
            raise answer
        return answer

    def on_stored(self, answer: Any) -> None:
        answer(0.0)
        self.told.set()

    def add(self, name: str) -> None:
        self.uploads.add(Upload(name, name.encode), lambda now_ms: None)

    async def ship(self, name: str) -> None:
        """Ship an object, and wait until the pump hears of it."""
        self.add(name)
        await self.hear()

    async def hear(self) -> None:
        self.told.clear()
        self.turn()
        await self.told.wait()


@pytest.fixture
async def begun():
    """Makes rigs, and ends their threads after the test."""
    rigs = []
    yield lambda *answers: rigs.append(Rig(*answers)) or rigs[-1]
    for rig in rigs:
        rig.open.set()
        rig.archiving.stop()


@pytest.fixture(autouse=True)
def told(caplog):
    caplog.set_level(logging.INFO, uploads.__name__)
    return caplog


async def test_an_outage_is_logged_when_it_begins_and_when_it_ends(begun, told):
    rig = begun(Unavailable("down"), Unavailable("still down"), Created.THERE, Created.THERE)
    await rig.ship("a")
    assert rig.uploads.trouble == "down"
    for _ in range(2):
        rig.uploads.tick(rig.uploads.deadline_ms)
        await rig.hear()
    await rig.ship("b")
    assert (rig.uploads.trouble, rig.created) == ("", ["a", "a", "a", "b"])
    assert [(record.levelname, "down" in record.message) for record in told.records] == [("WARNING", True), ("INFO", False)]


async def test_a_store_that_hangs_is_reported_and_gets_each_object_once(begun, monkeypatch):
    monkeypatch.setattr(uploads, "PATIENCE_S", 0.01)
    rig = begun(Created.THERE, Created.THERE)
    rig.open.clear()
    await rig.ship("a")
    assert "no response" in rig.uploads.trouble
    rig.uploads.tick(rig.uploads.deadline_ms)
    monkeypatch.setattr(uploads, "PATIENCE_S", 60)
    rig.open.set()
    await rig.hear()
    await rig.ship("b")
    assert (rig.uploads.trouble, rig.created) == ("", ["a", "b"])


async def test_a_request_whose_response_is_too_late_is_retried(begun, monkeypatch):
    """The pump has planned to ship the object anew, and does so."""
    monkeypatch.setattr(uploads, "PATIENCE_S", 0.01)
    rig = begun(Created.THERE, Created.THERE, Created.THERE)
    rig.open.clear()
    await rig.ship("a")
    monkeypatch.setattr(uploads, "PATIENCE_S", 60)
    rig.open.set()
    await rig.ship("b")
    rig.uploads.tick(rig.uploads.deadline_ms)
    await rig.hear()
    assert rig.created == ["a", "b", "a"]


async def test_a_copied_data_directory_ends_archiving(begun, told):
    rig = begun(Created.OTHER)
    await rig.ship("a")
    assert "a copy of this node's data directory" in rig.uploads.ended
    assert rig.uploads.ended in told.text


async def test_nothing_is_stored_in_a_service_that_overwrites_objects(begun):
    rig = begun(Created.NEW, Created.NEW)
    rig.archiving.store.check_conditional_writes = check = Mock(side_effect=[Unavailable("it overwrites"), None])
    await rig.ship("a")
    assert (rig.uploads.trouble, rig.created) == ("it overwrites", [])
    rig.uploads.tick(rig.uploads.deadline_ms)
    await rig.hear()
    await rig.ship("b")
    assert (rig.uploads.trouble, rig.created, check.call_count) == ("", ["a", "b"], 2)


async def test_a_large_upload_is_not_reported_while_it_has_time_left(begun):
    rig = begun(Created.NEW)
    event_loop, began = asyncio.get_running_loop(), asyncio.Event()
    rig.archiving.store.upload_timeout_s.return_value = 3_600.0
    rig.archiving.store.create = lambda *upload: event_loop.call_soon_threadsafe(began.set) and rig.create(*upload)
    rig.open.clear()
    rig.add("a")
    rig.turn()
    await began.wait()
    rig.archiving._give_up()
    assert not rig.told.is_set()


async def test_a_node_without_the_key_of_the_archive_stores_nothing_until_it_has_it(begun, told):
    rig = begun(Created.THERE)
    rig.key_missing = "encrypted with key 7"
    await rig.ship("a")
    assert (rig.uploads.trouble, rig.created) == ("encrypted with key 7", [])
    assert told.records[0].exc_info is None
    rig.key_missing = ""
    rig.uploads.tick(rig.uploads.deadline_ms)
    await rig.hear()
    assert (rig.uploads.trouble, rig.created) == ("", ["a"])


async def test_an_internal_error_is_logged_with_its_location_and_stops_nothing(begun, told):
    rig = begun(ZeroDivisionError("our mistake"), Created.THERE)
    await rig.ship("a")
    assert told.records[0].exc_info is not None
    await rig.ship("b")
    assert rig.uploads.trouble == ""


async def test_a_node_stops_while_its_store_hangs(begun):
    rig = begun(Created.THERE)
    rig.open.clear()
    rig.add("a")
    rig.turn()
    rig.archiving.stop()
    assert all(thread.daemon for thread in threading.enumerate() if thread.name == "archive"), "so the process ends, too"
    assert rig.created == []


async def test_a_node_checks_daily_how_the_store_handles_deleted_objects(begun):
    rig = begun(Unavailable("down"), Created.THERE, Created.THERE, Created.THERE)
    await rig.ship("a")
    assert (rig.looks, rig.deletions.keeps_versions) == (0, False)
    for name in "bcd":
        await rig.ship(name)
    assert (rig.looks, rig.deletions.keeps_versions) == (1, True)


async def test_a_failed_probe_is_recorded_stops_nothing_and_is_repeated(begun, monkeypatch, told):
    """Looking for a folder on a network disk can raise OSError."""
    rig = begun(*[Created.THERE] * 4)
    rig.archiving.store.probe_deletion = probe = Mock(side_effect=OSError(errno.ESTALE, "Stale file handle"))
    for name in "ab":
        await rig.ship(name)
    assert (rig.uploads.trouble, rig.created) == ("", ["a", "b"])
    assert "Stale file handle" in rig.deletions.probe_trouble
    assert "Stale file handle" in told.text

    event_loop, probed = asyncio.get_running_loop(), asyncio.Event()
    probe.side_effect = lambda node: not event_loop.call_soon_threadsafe(probed.set)
    monkeypatch.setattr(uploads, "PROBE_RETRY_S", 0.0)
    await rig.ship("c")
    await probed.wait()
    await rig.ship("d")
    assert rig.deletions == DeletionHealth(is_probed=True)
