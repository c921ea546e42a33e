"""Tests that offloading removes a document only if it matches the pack, and that reloading never overwrites newer state."""

from __future__ import annotations

import msgspec

from cluster.foundation.session.operations import Kind
from cluster.shard.apply.cold_storage import offload_command, reload_command
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.document import decode_record
from cluster.shard.persistence.last_rows import last_row
from cluster.shard.reads.totals import Totals
from tests.node.core.tally import session_id
from tests.shard.apply.operations import offloaded
from tests.shard.parts import TALLY, Parts


def created() -> Parts:
    parts = Parts()
    parts.apply(parts.create("a"), parts.add("a", 1, session=session_id(1), sequence=1))
    return parts


def test_a_rehydrated_document_is_unchanged_except_for_its_last_entry() -> None:
    parts = created()
    before, (away, back) = decode_record(parts.live("a").record()), offloaded(parts)
    parts.replay(away)
    stub = decode_record(parts.live("a").record())
    assert (stub.pack, stub.state, stub.index, stub.chain) == ("cold/1", b"", before.index, before.chain)
    assert parts.cache.peek("tally", "a") is None
    parts.replay(back)
    after = decode_record(parts.live("a").record())
    assert after.applied_through == parts.index
    assert (after.state, after.sessions, after.index, after.chain) == (
        before.state,
        before.sessions,
        before.index,
        before.chain,
    )


def test_a_document_that_changed_since_it_was_packed_is_not_offloaded() -> None:
    parts = created()
    away, _ = offloaded(parts)
    parts.apply(parts.add("a", 1))
    parts.replay(away)
    assert parts.live("a").alive


def test_a_second_leader_that_rehydrates_a_document_overwrites_nothing_newer() -> None:
    parts = created()
    away, back = offloaded(parts)
    parts.replay(away)
    parts.replay(back)
    parts.apply(parts.add("a", 1))
    newer = parts.live("a").record()
    parts.replay(back)
    assert parts.live("a").record() == newer


def test_a_document_that_is_offloaded_and_rehydrated_in_one_turn_keeps_its_whole_history() -> None:
    twin = created()
    twin.apply(twin.add("a", 1))
    live = twin.live("a")
    row = last_row(twin.history, live.id, live.chain)
    assert row is not None
    away = offload_command(live.id, decode_record(live.record()), "cold/1", b"", row.first)
    back = reload_command(live.id, live.record(), TALLY, row)

    parts = created()
    turn = ReadyBuilder()
    for command in (parts.add("a", 1), away, back):  # the disk has none of this yet
        parts.commit([command], turn, awaited=False)
    parts.engine.write(turn.batch)
    assert parts.live("a").chain == live.chain
    kept = list(parts.history.read(live.id, 1, 1, 10))
    assert kept == list(twin.history.read(live.id, 1, 1, 10))


def test_listings_and_aggregates_see_the_last_change_of_a_document_offloaded_in_this_turn() -> None:
    parts = created()
    parts.apply(parts.add("a", 1))
    parts.cache.indexer.require("tally")
    turn = ReadyBuilder()
    parts.commit([offloaded(parts)[0]], turn, awaited=False)  # the disk has neither the message nor the stub yet

    page = msgspec.json.decode(parts.read(parts.operation(Kind.LIST, "", "", b"")).payload)
    assert page["documents"] == [{"key": "a", "epoch": 1, "index": 3}]
    totals = Totals(
        parts.cache, parts.checks, parts.fanout.reads, parts.metadata, parts.programs, float, set(), lambda name: False
    )
    totals._index_changed(totals._state_of(parts.metadata.space("tally")), turn.batch)
    assert parts.cache.indexer.store("tally").entry("a", turn.batch).position == 3


def test_the_log_of_another_cluster_offloads_nothing() -> None:
    parts = created()
    away, _ = offloaded(parts, b"the lost one")
    parts.replay(away)
    assert parts.live("a").alive


def test_a_command_for_a_cold_document_changes_nothing_and_triggers_rehydration() -> None:
    parts = created()
    away, _ = offloaded(parts)
    parts.replay(away)
    stub = parts.live("a").record()
    replies = parts.apply(parts.create("a"), parts.add("a", 1))
    assert [(reply.failure.reason, reply.failure.applied) for reply in replies if reply.failure] == [("UNAVAILABLE", "no")] * 2
    assert parts.live("a").record() == stub
    assert list(parts.cache.wanted) == [("tally", "a")]
