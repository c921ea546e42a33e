"""Tests that a guest's commands have the outcomes of release 0.3, for as long as its replicas may apply them too."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, cast

import msgspec
import pytest

from cluster.documents.deploy.bundle import code_hash, from_source
from cluster.documents.handlers.increments import IncrementBatch
from cluster.documents.runtime import ADDED_CHANNEL
from cluster.foundation.guests import guest_named
from cluster.replay.file import exported, stored_rows
from cluster.replay.verify import replay
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import ADDERS, CommandKind, decode_row
from tests.node.core.alarm_cluster import AnyLoader
from tests.shard.parts import STREAM, Parts

SOURCE = """from moot import Document, Tally, anyone, field
class Stage(Document):
    gate = anyone
    cheers: Tally = field.public(add=anyone)
"""
GUEST = guest_named("ann")


@pytest.mark.parametrize(("bundle_format", "log_version", "denied"), [(3, 3, False), (3, 4, True), (4, 3, True)])
def test_the_denial_of_guests_is_gated(bundle_format: int, log_version: int, denied: bool) -> None:
    bundle = replace(from_source(SOURCE), format=bundle_format).encode()
    parts, code, turn = Parts(loader=cast(Any, AnyLoader())), code_hash(bundle), ReadyBuilder()
    parts.store_code(bundle)
    parts.apply(parts.create("a", code_hash=code))
    cheer = parts.command(CommandKind.SEND, "a", "cheers", b'{"by":1}', principal=GUEST, code_hash=code)
    additions = msgspec.json.encode(IncrementBatch("cheers", {GUEST: 10, "bob@acme": 100}))
    batch = parts.command(CommandKind.SEND, "a", ADDED_CHANNEL, additions, principal=ADDERS, code_hash=code)
    parts.commit([cheer, cheer, parts.create("b", principal=GUEST, code_hash=code), batch], turn, semantics=log_version)
    parts.write(turn)
    *own, added = turn.replies[STREAM]
    assert [reply.failure and reply.failure.details["by"] for reply in own] == ["guests" if denied else None] * 3
    assert msgspec.json.decode(added.payload)["value"] == (100 if denied else 112)

    live = parts.live("a")
    stored = parts.history.read(live.id, 1, 1, live.index)
    rows = [row for first, _, body in stored for row in stored_rows(1, first, decode_row(body))]
    verdict = replay(exported(live.id, live.position, live.chain, rows, {code.hex(): bundle}, whole=True))
    assert (verdict.commands, verdict.differences) == (4, [])
