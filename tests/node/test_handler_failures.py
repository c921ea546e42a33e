"""Tests that handler failures are logged, but cannot flood the log."""

from datetime import timedelta

from cluster.ids import DocumentId
from cluster.node.handler_failures import LOGGED_EVERY_MS, HandlerFailures
from cluster.shard.apply.applier import HandlerFailure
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


def test_a_huge_text_is_kept_without_its_middle():
    failures = HandlerFailures(lambda: 0.0)
    failures.note(HandlerFailure("e", DocumentId("shop", "a"), 0, 1, "buy", "ann@acme", 0, f"line 3{'x' * 3_000_000}end"))
    text = failures.recent[0].traceback
    assert (text[:6], text[-3:], len(text) <= 8192) == ("line 3", "end", True)


def test_flows_that_do_not_go_on_are_counted_apart():
    parcel = simulate(Parcel)
    parcel.visitor("ann@acme").pack()
    parcel.advance(timedelta(seconds=8))
    failures = HandlerFailures(lambda: 0.0)
    for failure in parcel._node.failures:
        failures.note(failure)
    assert (failures.by_space, failures.flows) == ({"shop": 3}, {"shop": 2}), "the alarm, the part, and the part again"
