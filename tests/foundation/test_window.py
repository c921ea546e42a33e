"""Tests for the window of a transfer on a short path."""

import pytest

from cluster.foundation.window import NEAR_MS, Window


@pytest.mark.parametrize(("round_trip_ms", "overlaps"), [(0, False), (0.9 * NEAR_MS, False), (NEAR_MS, True)])
def test_chunks_stop_overlapping_when_the_round_trip_turns_out_to_be_short(round_trip_ms, overlaps):
    window = Window()
    window.note_sent(1000, 0)
    window.note_delivered(100, 100)
    window.note_sent(1000, 100)
    assert window.has_room()

    window.note_delivered(round_trip_ms, 100 + round_trip_ms)
    window.note_sent(1000, 101)
    assert window.has_room() == overlaps
