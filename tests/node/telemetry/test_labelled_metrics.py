"""Tests that labeled metrics have bounded cardinality and monotonic counters."""

from cluster.node.telemetry.labelled_metrics import LABELS_MAX, OTHER, BoundedCounter


def test_labels_beyond_the_limit_are_counted_together():
    counter = BoundedCounter()
    for number in range(LABELS_MAX + 5):
        counter.total_is(f"s{number}", 2)
    assert len(counter.values) == LABELS_MAX + 1
    assert (counter.values["s0"], counter.values[OTHER]) == (2, 10)
    counter.total_is(f"s{LABELS_MAX}", 5)
    assert counter.values[OTHER] == 13


def test_a_counter_that_was_reset_keeps_accumulating():
    counter = BoundedCounter()
    for total in (7, 7, 3, 4):
        counter.total_is("1", total)
    assert counter.values == {"1": 11}


def test_a_label_can_be_initialized_to_0_below_the_limit():
    counter = BoundedCounter()
    for number in range(LABELS_MAX + 5):
        counter.begin(f"s{number}")
    assert set(counter.values.values()) == {0}
    assert len(counter.values) == LABELS_MAX
