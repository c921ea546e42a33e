"""Tests that viewers with equal visibility share one patch, get increasing positions, and never see others' private data."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any

import msgspec
import pytest

from cluster.documents.runtime import Code, Outcome, Settings
from cluster.errors import DocumentDeleted, PermissionDenied, PositionRewound
from cluster.foundation.session.operations import Delta, Reply
from cluster.ids import NodeId, Principal
from cluster.shard.messages.ready import ReadyBuilder, StreamKey
from cluster.shard.model.entries import CommandKind
from cluster.shard.reads import fanout
from cluster.shard.reads.fanout import Fanout
from tests.node.core.tally import TallyInstance
from tests.node.core.world import failure_of
from tests.shard.parts import STREAM, Parts, with_tally

ALICE, EVE = Principal("alice", "acme"), Principal("eve", "outside")


def opened(parts: Parts, watch: int, seen: tuple[int, int] | None = None, credit: int = 1 << 20, key: str = "a") -> list[Delta]:
    turn = ReadyBuilder()
    parts.fanout.open(parts.live(key), STREAM, watch, ALICE, seen, credit, turn)
    return turn.deltas.get(STREAM, [])


def watched() -> Parts:
    return with_tally()


def test_a_viewer_gets_the_view_and_then_only_what_changes() -> None:
    parts = watched()
    first = opened(parts, 1)
    assert [(delta.reset, delta.epoch, delta.index) for delta in first] == [(True, 1, 1)]
    parts.apply(parts.add("a", 5), parts.add("a", 6))
    (delta,) = parts.deltas
    assert (delta.from_index, delta.index, delta.reset) == (1, 3, False)
    assert [operation["value"] for operation in msgspec.json.decode(delta.body)] == [5, 6]


def test_a_refused_command_does_not_cost_viewers_a_whole_view(monkeypatch: pytest.MonkeyPatch) -> None:
    """The document has views, so patches are made from what its viewers saw last."""
    monkeypatch.setattr(TallyInstance, "patch_since", lambda *given: None)
    parts = watched()
    opened(parts, 1)
    parts.apply(parts.command(CommandKind.SEND, "a", "refuse", b"{}"))
    assert [(delta.reset, delta.body) for delta in parts.deltas] == [(False, b"[]")]
    parts.apply(parts.add("a", 5))
    assert [(delta.from_index, delta.reset) for delta in parts.deltas] == [(2, False)]


def test_viewers_of_a_class_share_one_encoded_patch(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = watched()
    for watch in range(10):
        opened(parts, watch)
    asked: list[int] = []
    encode = TallyInstance.patch_since

    def counted(self: TallyInstance, changes: list[Any], who: Principal) -> bytes | None:
        asked.append(len(changes))
        return encode(self, changes, who)

    monkeypatch.setattr(TallyInstance, "patch_since", counted)
    parts.apply(parts.add("a", 5))
    assert len(parts.deltas) == 10
    assert asked == [1]
    assert all(delta.body is parts.deltas[0].body for delta in parts.deltas)


def test_a_delta_is_copied_only_to_viewers_with_credit_and_is_charged_to_them() -> None:
    parts = watched()
    (view,) = opened(parts, 1)
    opened(parts, 2, credit=view.credit_bytes + 1)
    opened(parts, 3)
    parts.apply(parts.add("a", 5))
    assert [(delta.watch, delta.from_index, delta.index) for delta in parts.deltas] == [(1, 1, 2), (2, 1, 2), (3, 1, 2)]
    parts.apply(parts.add("a", 6))
    assert [(delta.watch, delta.from_index, delta.index) for delta in parts.deltas] == [(1, 2, 3), (3, 2, 3)]
    assert parts.fanout.at_rest


def test_a_viewer_without_credit_is_skipped_and_catches_up_in_one_patch() -> None:
    parts = watched()
    opened(parts, 1, credit=1)
    parts.apply(parts.add("a", 5))
    parts.apply(parts.add("a", 6))
    assert parts.deltas == []
    turn = ReadyBuilder()
    parts.fanout.grant(STREAM, 1, 1_000, turn)
    (delta,) = turn.deltas[STREAM]
    assert (delta.from_index, delta.index) == (1, 3)
    assert [operation["value"] for operation in msgspec.json.decode(delta.body)] == [5, 6]


def test_a_viewer_that_is_too_far_behind_gets_a_reset() -> None:
    parts = watched()
    parts.programs.get(parts.live("a").code_hash).settings_now = Settings(change_ring_bytes=200)  # type: ignore[attr-defined]
    opened(parts, 1, credit=1)
    for amount in range(9):
        parts.apply(parts.add("a", amount))
    turn = ReadyBuilder()
    parts.fanout.grant(STREAM, 1, 1_000, turn)
    (delta,) = turn.deltas[STREAM]
    assert (delta.reset, delta.index) == (True, 10)


def test_a_viewer_resumes_at_its_position_and_not_at_one_it_never_had() -> None:
    parts = watched()
    parts.apply(parts.add("a", 5))
    (delta,) = opened(parts, 1, seen=(1, 1))
    assert (delta.reset, delta.from_index, delta.index) == (False, 1, 2)
    (delta,) = opened(parts, 2, seen=(1, 2))
    assert (delta.body, delta.index) == (b"[]", 2)
    for never in ((1, 3), (2, 1)):
        with pytest.raises(PositionRewound):
            opened(parts, 3, seen=never)
    assert len(parts.fanout) == 2


def test_a_deletion_ends_the_watch_and_a_refused_one_is_not_opened() -> None:
    parts = watched()
    opened(parts, 1)
    with pytest.raises(PermissionDenied):
        parts.fanout.open(parts.live("a"), STREAM, 2, EVE, None, 0, ReadyBuilder())
    parts.apply(parts.command(CommandKind.DELETE, "a"))
    (ended,) = parts.deltas
    assert failure_of(ended).reason == "DOCUMENT_DELETED"
    assert len(parts.fanout) == 0
    with pytest.raises(DocumentDeleted):
        opened(parts, 1)


def test_viewers_of_a_document_that_is_created_again_get_new_classes(monkeypatch: pytest.MonkeyPatch) -> None:
    """The new document may have other code. With its old class, a viewer could get another viewer's view."""
    parts = watched()
    bob = Principal("bob", "acme")
    opened(parts, 1)
    parts.fanout.open(parts.live("a"), STREAM, 2, bob, None, 0, ReadyBuilder())

    def own(self: TallyInstance, who: Principal) -> Hashable:
        return who

    def private(self: TallyInstance, who: Principal) -> bytes:
        return msgspec.json.encode({"for": str(who)})

    monkeypatch.setattr(TallyInstance, "visibility_class", own)
    monkeypatch.setattr(TallyInstance, "view", private)
    parts.apply(parts.command(CommandKind.DELETE, "a"), parts.create("a"))
    views = {delta.watch: msgspec.json.decode(delta.body)["for"] for delta in parts.deltas}
    assert views == {1: "alice@acme", 2: "bob@acme"}
    assert all(delta.reset and (delta.epoch, delta.index) == (2, 1) for delta in parts.deltas)


def test_a_watch_opened_again_replaces_the_one_before_even_on_another_document() -> None:
    parts = watched()
    parts.apply(parts.create("b"))
    opened(parts, 1)
    opened(parts, 1, key="b")
    assert len(parts.fanout) == 1
    parts.apply(parts.add("a", 1))
    assert parts.deltas == []
    parts.apply(parts.add("b", 1))
    assert [delta.watch for delta in parts.deltas] == [1]


def test_a_closed_watch_leaves_nothing_in_memory() -> None:
    parts = watched()
    for watch in range(3):
        opened(parts, watch)
    parts.fanout.close(STREAM, 7)
    parts.fanout.close(STREAM, 0)
    parts.fanout.close_stream((NodeId("n9"), 1))
    assert len(parts.fanout) == 2
    parts.fanout.close_stream(STREAM)
    assert (len(parts.fanout), list(parts.fanout.documents), parts.fanout._by_stream) == (0, [], {})


def classified(monkeypatch: pytest.MonkeyPatch) -> list[Principal]:
    """Let classes change with the state: who is even when the sum is, sees it. Returns the principals that are asked about."""
    asked: list[Principal] = []

    def by_sum(self: TallyInstance, who: Principal) -> Hashable:
        asked.append(who)
        return (int(who.agent[1:]) + sum(self.numbers)) % 2 == 0

    monkeypatch.setattr(TallyInstance, "classes_vary", True)
    monkeypatch.setattr(TallyInstance, "reads_run_code", True, raising=False)
    monkeypatch.setattr(TallyInstance, "rights_revision", property(lambda self: len(self.numbers)))
    monkeypatch.setattr(TallyInstance, "visibility_class", by_sum)
    return asked


def open_many(parts: Parts, count: int, key: str = "a") -> None:
    """One viewer on each of `count` streams."""
    for number in range(count):
        turn = ReadyBuilder()
        parts.fanout.open(parts.live(key), (NodeId("n1"), number), 1, Principal(f"w{number}", "acme"), None, 0, turn)


def test_opening_a_watch_asks_for_one_class_however_many_viewers_there_are(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = watched()
    asked = classified(monkeypatch)
    open_many(parts, 200)
    assert len(asked) == 200
    parts.apply(parts.add("a", 1))
    assert len(asked) == 400, "after a change every viewer is asked about once"
    open_many(parts, 1)
    assert len(asked) == 401


def test_the_last_view_of_a_class_is_kept_while_a_viewer_holds_it(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = watched()
    classified(monkeypatch)
    open_many(parts, 4)
    document = parts.fanout._watched[("tally", "a")]
    assert set(document.projections) == {(True, b""), (False, b"")}
    parts.fanout.close_stream((NodeId("n1"), 0))
    assert len(document.projections) == 2
    parts.fanout.close_stream((NodeId("n1"), 2))
    assert set(document.projections) == {(False, b"")}


def test_closing_a_stream_does_not_look_at_others(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = watched()
    open_many(parts, 50)
    closed: list[int] = []
    close = Fanout.close

    def counted(self: Fanout, stream: StreamKey, watch: int, *, lost: bool = False) -> None:
        closed.append(watch)
        close(self, stream, watch, lost=lost)

    monkeypatch.setattr(Fanout, "close", counted)
    parts.fanout.close_stream((NodeId("n1"), 7))
    parts.fanout.close_stream((NodeId("n1"), 7))
    assert closed == [1]
    assert len(parts.fanout) == 49


def test_viewers_that_open_their_watches_together_share_one_first_view(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = watched()
    made: list[Principal] = []
    projection = TallyInstance.projection

    def counted(self: TallyInstance, who: Principal, arguments: bytes = b"") -> Any:
        made.append(who)
        return projection(self, who, arguments)

    monkeypatch.setattr(TallyInstance, "projection", counted)
    open_many(parts, 100)
    assert len(made) == 1
    parts.apply(parts.add("a", 1))
    (delta,) = opened(parts, 7)
    assert msgspec.json.decode(delta.body) == {"numbers": [0, 1]}, "what is shared is of the present state"


def test_serving_pauses_when_the_slice_is_over_after_streams_that_are_answered(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    parts = watched()
    monkeypatch.setattr(fanout, "VIEWERS_AT_ONCE", 4)
    classified(monkeypatch)
    open_many(parts, 20)
    parts.fanout.flush(ReadyBuilder())
    writer = (NodeId("n1"), 17)
    live = parts.live("a")
    live.index += 1
    live.push_change(Outcome(Code.OK, b"", b"", 5, 16, 1), 1 << 20)
    turn = ReadyBuilder()
    turn.reply(writer, Reply(1, live.epoch, live.index))
    parts.fanout.note_change(live)
    served: list[StreamKey] = []
    while parts.fanout.unserved:
        parts.fanout.flush(turn, lambda: True)
        served += [stream for stream, deltas in turn.deltas.items() for delta in deltas if delta.index == live.index]
        assert len(served) <= 5 or not turn.replies
        assert writer in served, "its delta leaves with the answer"
        turn = ReadyBuilder()
    assert sorted(served) == [(NodeId("n1"), number) for number in range(20)]


def test_new_code_sends_each_viewer_only_the_newly_visible_data(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = watched()
    bob = Principal("bob", "acme")
    older = parts.live("a").instance

    def hides(self: TallyInstance, who: Principal) -> bool:
        return self is older and who == bob

    def view(self: TallyInstance, who: Principal, arguments: bytes = b"") -> bytes:
        return msgspec.json.encode({"title": "x" * 100} | ({} if hides(self, who) else {"secret": 1}))

    monkeypatch.setattr(TallyInstance, "visibility_class", hides)
    monkeypatch.setattr(TallyInstance, "view", view)
    opened(parts, 1)
    parts.fanout.open(parts.live("a"), STREAM, 2, bob, None, 1 << 20, ReadyBuilder())
    parts.upgrade("a", b"tally 2")
    alice_gets, bob_gets = parts.deltas
    assert (alice_gets.reset, alice_gets.body) == (False, b"[]")
    assert not bob_gets.reset
    assert msgspec.json.decode(bob_gets.body) == [{"op": "add", "path": "/secret", "value": 1}]
