"""Tests that a failed command is pending work: it ends with what cancels or replaces it, and with nothing else."""

from __future__ import annotations

import random
from base64 import b64encode

import msgspec
import pytest

from cluster.documents.execution.foreign_state import adopt_state
from cluster.documents.handlers.outbox import made_by
from cluster.errors import HandlerFailed, InvalidPayload, InvalidRequest, NotArmed, UnknownFailure
from cluster.foundation.session.operations import Kind
from cluster.shard.apply import endings, repeats
from cluster.shard.apply.run import Run
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.document import waiting_of
from cluster.simulate import simulate
from tests.shard.apply.bells import ANN, ROOT, SECOND, SOURCE, bell_class, failed, order, start


@pytest.fixture(scope="module")
def cls(tmp_path_factory):
    return bell_class(tmp_path_factory.mktemp("bell"))


@pytest.fixture
def bell(cls):
    return simulate(cls, key="one")


def causes(bell):
    return [each.call.cause for each in failed(bell).kept]


def stop(bell, what):
    return bell.visitor(ANN).stop(what=bell.state["last"] if what == "last" else what)


def is_replayed(bell):
    replay = bell.replay()
    return replay.equal and replay.chain == "verified"


@pytest.mark.parametrize(
    ("work", "what", "is_withdrawn"),
    [
        ("alarm", "a0", True),
        ("alarm", "ring", True),
        ("alarm", "a1", False),
        ("alarm", "answered", False),
        ("every", "e", True),
        ("ask", "last", True),
        ("ask", "answered", True),
        ("send", "last", True),
        ("then", "last", False),
        ("then", "heard", False),
        ("link", "other", False),
    ],
)
def test_a_cancellation_withdraws_the_failure_of_the_work_that_it_would_have_cancelled(cls, bell, work, what, is_withdrawn):
    bell.beside(cls, key="other")
    start(bell, work)
    assert len(causes(bell)) == 1
    assert stop(bell, what) == is_withdrawn
    assert len(causes(bell)) == (not is_withdrawn)
    assert is_replayed(bell)


def test_a_cancellation_takes_the_same_steps_with_and_without_failures(cls, monkeypatch):
    steps = []
    record = repeats.record
    monkeypatch.setattr(repeats, "record", lambda live, run, outcome: (steps.append(outcome.steps), record(live, run, outcome)))
    for version in (8, 9):  # only the latter collects withdrawals
        monkeypatch.setattr(ClusterMetadata, "log_version", version)
        bell = simulate(cls)
        start(bell, "alarm")
        stop(bell, "other")
        stop(bell, "ring")
        assert bool(failed(bell)) == (version == 8)
    assert steps[:3] == steps[3:]


@pytest.mark.parametrize("seed", range(8))
def test_a_handler_sees_a_failed_alarm_as_overdue_and_so_does_its_replay(bell, seed):
    chance = random.Random(seed)
    start(bell, "alarm", count=4)
    bell.advance(5 * SECOND)
    due = {f"a{number}": -5 for number in range(4)}
    for _ in range(4):
        steps, expected = [], []
        for verb in chance.choices(["due", "cancel", "set"], [4, 2, 1], k=4):
            what = chance.choice(["a0", "a1", "a2", "a3", "a4", "a5" if verb == "set" else "ring"])
            steps.append((verb, what))
            matching = [id for id in due if what in (id, "ring")]
            if verb == "set":
                due[what] = 1000
            elif verb == "due":
                expected.append(min(map(due.get, matching), default=None))
            else:
                expected.append(len([due.pop(id) for id in matching]))
        assert bell.visitor(ANN).do(steps=steps) == expected
        assert causes(bell) == [id for id, seconds in due.items() if seconds < 0]
        bell.restart()
    assert is_replayed(bell)


@pytest.mark.parametrize(("work", "what", "seconds"), [("every", "e", 1), ("ask", "answered", 0), ("send", "last", None)])
def test_only_an_alarm_or_ask_that_would_not_run_again_is_overdue(cls, bell, work, what, seconds):
    bell.beside(cls, key="other")
    start(bell, work)
    assert len(causes(bell)) == 1
    assert bell.visitor(ANN).do(steps=[("due", bell.state["last"] if what == "last" else what)]) == [seconds]
    assert is_replayed(bell)


def test_neither_a_dismissed_failure_nor_the_one_that_is_being_repeated_is_pending(bell):
    start(bell, "alarm", count=2, word="again")
    bell.visitor(ANN).mend()
    first, second = failed(bell).kept
    order(bell, Kind.REPEAT, first)
    order(bell, Kind.DISMISS, second)
    assert bell.visitor(ANN).do(steps=[("due", "a0"), ("due", "a1")]) == [1000, None]
    assert is_replayed(bell)


@pytest.mark.parametrize("is_in_flight", [False, True])
def test_a_message_that_is_sent_again_is_cancelled_by_its_original_id(cls, bell, is_in_flight):
    other = bell.beside(cls, key="other")
    start(bell, "send")
    if is_in_flight:
        other.visitor(ANN).mend()
        bell.part(other)
    order(bell, Kind.REPEAT, failed(bell).kept[0])
    bell.restart()
    assert causes(bell) == ([] if is_in_flight else [bell.state["last"]])

    assert stop(bell, "last") == 1
    bell.join()
    bell.advance(10 * SECOND)
    assert (causes(bell), other.state["calls"], len(bell.node.document(bell.document).instance.outbox)) == ([], [], 0)
    assert is_replayed(bell)


def test_a_late_result_of_a_message_is_not_taken_for_that_of_its_repeat(cls, bell):
    other = bell.beside(cls, key="other")
    start(bell, "send")
    bell.part(other)
    at = order(bell, Kind.REPEAT, failed(bell).kept[0])
    live = bell.node.document(bell.document)
    assert live.instance.outbox.has((at.epoch, at.index, 1))
    assert not live.instance.outbox.has((at.epoch, made_by(bell.state["last"]), 1))
    assert adopt_state(live.program, live.id, live.instance.dump())


def test_setting_an_alarm_again_replaces_its_failure(bell):
    start(bell, "alarm", count=2)
    bell.visitor(ANN).start(what="alarm")
    assert causes(bell) == ["a1"]


def test_a_cancellation_that_is_rolled_back_withdraws_nothing(bell):
    start(bell, "alarm")
    with pytest.raises(HandlerFailed):
        bell.visitor(ANN).stop(what="a0", fails=True)
    stop(bell, "other")
    assert causes(bell) == ["a0"]


def test_an_upgrade_hook_withdraws_a_failure_before_its_repeat_runs(bell, tmp_path):
    start(bell, "alarm")
    bell.visitor(ANN).mend()
    (entry,) = failed(bell).kept
    hook = '\n    @on.upgrade(since=1)\n    def migrate(self, ctx: Command) -> None:\n        ctx.cancel("a0")\n'
    bell.deploy(bell_class(tmp_path, SOURCE.replace("class Bell(Loud,", "class Bell(Loud, version=2,") + hook))
    with pytest.raises(UnknownFailure):
        order(bell, Kind.REPEAT, entry)
    assert bell.state["calls"] == []


def test_a_repeat_that_is_logged_behind_a_cancellation_does_not_run(bell, monkeypatch):
    start(bell, "alarm")
    bell.visitor(ANN).mend()
    (entry,) = failed(bell).kept
    monkeypatch.setattr(repeats, "repeat_payload", lambda live, order: msgspec.json.encode(entry))
    stop(bell, "a0")
    with pytest.raises(UnknownFailure):
        order(bell, Kind.REPEAT, entry)
    assert bell.state["calls"] == []


@pytest.mark.parametrize("how", ["end", "delete"])
def test_a_tombstone_counts_the_failures_and_is_not_purged_until_they_are_dismissed(bell, how):
    start(bell, "alarm", count=2, word="ann's secret")
    getattr(bell.visitor(ANN), how)()
    bell.restart()
    live = bell.node.document(bell.document)
    assert (live.alive, live.failed.kept, live.failed.count, b"secret" in live.record()) == (False, (), 2, False)
    assert live.waiting == waiting_of(live.record())
    assert (live.waiting.failed, live.waiting.ended_ms) == (True, 0)

    order(bell, Kind.DISMISS, live.failed.dropped)
    live = bell.node.document(bell.document)
    assert (live.waiting.failed, bool(live.waiting.ended_ms)) == (False, how == "end")
    assert is_replayed(bell)


def test_a_tombstone_counts_the_failure_of_a_message_that_outlives_its_sender(cls, bell):
    bell.part(bell.beside(cls, key="other"))
    bell.visitor(ANN).start(what="then")
    bell.visitor(ANN).end()
    assert not failed(bell)
    bell.join()
    bell.advance(10 * SECOND)
    assert failed(bell).count == 1


def test_a_document_does_not_expire_until_its_failures_are_resolved(tmp_path):
    bell = simulate(bell_class(tmp_path, SOURCE.replace("class Bell(Loud,", "class Bell(Loud, delete_after=3600 * SECOND,")))
    start(bell, "alarm")
    bell.advance(3 * 3600 * SECOND)
    live = bell.node.document(bell.document)
    assert causes(bell) == ["a0"]
    with pytest.raises(NotArmed, match="has failed commands"):  # a leader may propose the expiry behind the failing alarm
        endings.check_expiry(live, Run(endings.expiry(live), None, b"{}", live.lifetime.ends_ms, None, b"", None))

    order(bell, Kind.DISMISS, live.failed.kept[0])
    bell.advance(2 * 3600 * SECOND)
    assert not bell.node.document(bell.document).alive


def with_unknown_outcome(cls, bell, work):
    """Import a document whose message was in flight in another cluster. Return the failure and the target."""
    source = simulate(cls, key="one")
    source.part(source.beside(cls, key="other"))
    source.visitor(ANN).mend()
    source.visitor(ANN).start(what=work)
    live = source.node.document(source.document)
    exported = {"index": live.index, "code": live.code_hash.hex(), "state": b64encode(live.instance.dump()).decode()}

    other = bell.beside(cls, key="other")
    other.visitor(ANN).mend()
    bell.visitor(ANN).delete()
    bell.node.operator(Kind.IMPORT, bell.document, ROOT, exported)
    bell.advance(10 * SECOND)
    (entry,) = failed(bell).kept
    assert (entry.call.kind, bell.state["calls"], other.state["calls"]) == ("unknown", [], [])
    return entry, other


@pytest.mark.parametrize("work", ["then", "await"])
@pytest.mark.parametrize(("outcome", "heard"), [({"not_run": True}, False), ({"result": " 7"}, 7)])
def test_the_sender_of_a_message_with_an_unknown_outcome_hears_only_what_an_operator_states(cls, bell, work, outcome, heard):
    entry, other = with_unknown_outcome(cls, bell, work)
    stop(bell, entry.call.cause)  # it may have run, so its result is still due
    for wrong, error in [({}, InvalidRequest), ({"result": "seven"}, InvalidPayload), ({"result": '7,"a":1'}, InvalidRequest)]:
        with pytest.raises(error):
            order(bell, Kind.REPEAT, entry, **wrong)
    with pytest.raises(HandlerFailed):
        order(bell, Kind.REPEAT, entry, result='"seven"')

    order(bell, Kind.REPEAT, failed(bell).kept[0], **outcome)
    assert [call.partition(" by ")[0] for call in bell.state["calls"]] == [f"heard {heard}"]
    assert (other.state["calls"], bool(failed(bell)), is_replayed(bell)) == ([], False, True)


def test_a_message_without_then_is_sent_again_only_if_an_operator_states_that_it_did_not_run(cls, bell):
    entry, other = with_unknown_outcome(cls, bell, "send")
    for wrong in ({}, {"result": "1"}):
        with pytest.raises(InvalidRequest):
            order(bell, Kind.REPEAT, entry, **wrong)
    order(bell, Kind.REPEAT, entry, not_run=True)
    assert (len(other.state["calls"]), bool(failed(bell))) == (1, False)


def test_no_other_failure_takes_an_outcome(bell):
    start(bell, "alarm")
    with pytest.raises(InvalidRequest, match="only a message"):
        order(bell, Kind.REPEAT, failed(bell).kept[0], not_run=True)


@pytest.mark.parametrize("by", ["handler", "operator"])
def test_cancelling_a_flow_withdraws_the_message_that_it_awaits(cls, bell, by):
    with_unknown_outcome(cls, bell, "await")
    if by == "handler":
        assert stop(bell, "last") == 1
    else:
        patch = [{"op": "remove", "path": f"/-flows/{bell.state['last']}"}]
        bell.node.operator(Kind.REPAIR, bell.document, ROOT, {"patch": patch, "reason": "it is stuck"})
    assert (bool(failed(bell)), is_replayed(bell)) == (False, True)
