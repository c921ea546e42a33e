"""Tests that `moot bench crowd` reports the number of unanswered messages."""

from __future__ import annotations

import os

import pytest

from chaos.bench import crowd
from chaos.bench.crowd import WAYS, Job
from tests.client.cluster_of_gateways import gateways


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(("channel", "unanswered"), [("echo", 0), ("unknown", 60)])
async def test_every_message_of_every_user_counts(
    way: str, channel: str, unanswered: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(crowd, "SPACE", "text")
    monkeypatch.setattr(crowd, "CHANNEL", channel)
    async with gateways() as cluster:
        report = await crowd.run(Job(way, cluster.addresses, {"n1": os.getpid()}, users=20, rounds=3))
        counted = sum(document.count for document in cluster.backend.documents.values())
    assert (report.unanswered, counted) == (unanswered, 60 - unanswered)
