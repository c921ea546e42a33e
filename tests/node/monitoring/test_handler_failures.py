"""Tests that handler failures are logged, but cannot flood the log."""

from datetime import timedelta

from cluster.ids import DocumentId
from cluster.node.monitoring.handler_failures import KEPT_BYTES_MAX, KEPT_MAX, KEPT_MS, LOGGED_EVERY_MS, HandlerFailures
from cluster.shard.model.failures import HandlerFailure
from cluster.simulate import simulate
from tests.node.parcel import Parcel


def test_the_log_names_an_error_as_the_client_does_and_counts_the_rest(caplog):
    now_ms = 0.0
    failures = HandlerFailures(lambda: now_ms)

    def fail(number, trace=""):
        place = (DocumentId("shop", "a"), 0, 1, "buy", "ann@acme", 0)
        failures.note(HandlerFailure(f"e{number}", *place, "ValueError: of Ann", trace))

    for number in range(4):
        fail(number)
    now_ms += LOGGED_EVERY_MS
    fail(4, "77aa")
    assert [(each.args["request"], each.args["before"]) for each in caplog.records] == [("e0", 0), ("e4", 3)]
    assert "Ann" not in caplog.text
    assert "(error e4 of trace 77aa, 3 earlier failures" in caplog.text
    assert (failures.by_space, len(failures.recent)) == ({"shop": 5}, 5)


def test_a_huge_message_is_truncated_in_the_middle():
    failures = HandlerFailures(lambda: 0.0)
    failures.note(HandlerFailure("e", DocumentId("shop", "a"), 0, 1, "buy", "ann@acme", 0, f"line 3{'x' * 3_000_000}end"))
    text = next(iter(failures.recent)).traceback
    assert (text[:6], text[-3:], len(text) <= 8192) == ("line 3", "end", True)


def note(failures, space, count, text="ValueError"):
    for number in range(count):
        failures.note(HandlerFailure("e", DocumentId(space, "a"), 0, number, "buy", "ann@acme", 0, text))


def test_old_failures_expire_and_free_their_share():
    failures = HandlerFailures(lambda: 0.0)
    note(failures, "old", KEPT_MAX - 1)
    failures.note(HandlerFailure("new", DocumentId("shop", "a"), 0, 1, "buy", "ann@acme", 1, "ValueError"))
    failures.expire(KEPT_MS)
    assert [each.error_id for each in failures.recent] == ["new"]
    note(failures, "shop", KEPT_MAX - 1)
    assert len(failures.recent) == KEPT_MAX


def test_a_noisy_space_displaces_only_what_exceeds_the_share_of_another():
    failures = HandlerFailures(lambda: 0.0)
    note(failures, "quiet", 2)
    note(failures, "noisy", KEPT_MAX)
    note(failures, "noisier", 2 * KEPT_MAX)
    share = (KEPT_MAX - 2) // 2
    expected = [("quiet", 0), ("quiet", 1)]
    expected += [
        (space, at) for space, end in (("noisy", KEPT_MAX), ("noisier", 2 * KEPT_MAX)) for at in range(end - share, end)
    ]
    assert [(each.document.space, each.index) for each in failures.recent] == expected


def test_the_total_is_bounded_in_bytes_and_for_any_number_of_spaces():
    failures = HandlerFailures(lambda: 0.0)
    note(failures, "wordy", KEPT_MAX, "\N{GRINNING FACE}" * 8000)
    assert KEPT_BYTES_MAX / 2 < sum(len(each.traceback.encode()) for each in failures.recent) <= KEPT_BYTES_MAX
    for number in range(KEPT_MAX + 5):
        note(failures, f"s{number}", 1)
    assert [each.document.space for each in failures.recent] == [f"s{number}" for number in range(5, KEPT_MAX + 5)]


def test_stuck_flows_are_counted_separately():
    parcel = simulate(Parcel)
    parcel.visitor("ann@acme").pack()
    parcel.advance(timedelta(seconds=8))
    failures = HandlerFailures(lambda: 0.0)
    for failure in parcel._node.failures:
        failures.note(failure)
    assert (failures.by_space, failures.flows) == ({"shop": 3}, {"shop": 2}), "the alarm, the part, and the part again"


def test_a_space_whose_failures_have_expired_can_overflow_its_share_again():
    failures = HandlerFailures(lambda: 0.0)
    note(failures, "shop", 1)
    failures.expire(KEPT_MS)
    note(failures, "shop", KEPT_MAX + 1)
    assert len(failures.recent) == KEPT_MAX
