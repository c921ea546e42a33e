"""Tests the verification of an archive that changes while it is being read."""

from __future__ import annotations

import pytest

from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.catalog.source import Base
from cluster.node.restore.verify import verify
from tests.node.core.archiving.store import add, started


def test_a_base_that_is_deleted_meanwhile_does_not_abort_verification(monkeypatch: pytest.MonkeyPatch) -> None:
    _, store, client = started(ArchiveConfig(every_ms=100, base_commands=5))
    add(client, store, 12)
    store.run(1_000)
    named_files, deleted = Archive.named_files, []

    def after_deletion(archive: Archive, base: Base) -> set[str]:
        if not deleted:
            deleted.append(store.objects.pop(base.name.end))
        return named_files(archive, base)

    monkeypatch.setattr(Archive, "named_files", after_deletion)
    assert verify(Archive(store, "")).problems == {}
    assert deleted


def test_a_probe_that_could_not_be_deleted_is_no_problem() -> None:
    _, store, client = started()
    add(client, store, 1)
    store.run(1_000)
    store.objects["probe/0123"] = b""
    assert verify(Archive(store, "")).problems == {}
