"""Tests that the guests of a space share the upload quotas of one principal."""

from __future__ import annotations

import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.foundation.guests import guest_named
from cluster.foundation.session.operations import Kind
from cluster.shard.files import uploads
from cluster.shard.storage.files import PART_BYTES
from tests.node.core.alarm_cluster import authored
from tests.node.core.files.album import SOURCE, film, uploaded

OPEN = SOURCE.replace("(Document,", "(Document, guests=True,")


@pytest.mark.parametrize(("limit", "parts"), [("UNNAMED_BYTES_MAX", 6), ("FILES_BYTES", 12)])
def test_a_new_guest_gets_a_new_quota_only_in_another_space(monkeypatch: pytest.MonkeyPatch, limit: str, parts: int) -> None:
    monkeypatch.setattr(uploads, limit, parts * PART_BYTES)
    _, client = authored("album", OPEN, nodes=1)
    client.deploy("other", from_source(OPEN).encode())

    def exceeded(guest: str, parts: int, chunk: bytes = b"", space: str = "album") -> str | None:
        place = {"credit": parts * PART_BYTES, "index": 0 if chunk else -1}
        reply = client.insist(Kind.UPLOAD, "wall", guest * 32, chunk, space=space, principal=guest_named(guest), **place)
        return reply.failure and reply.failure.details["limit"]

    uploaded(client, "wall", film(1), principal=guest_named("a"))
    assert [exceeded(guest, 2) for guest in "bcd"] == [None, None, "unnamed_bytes_max"]
    assert exceeded("e", 2, space="other") is None
    assert exceeded("c", 3, bytes(PART_BYTES)) == "unnamed_bytes_max", "an upload cannot grow beyond the quota either"
