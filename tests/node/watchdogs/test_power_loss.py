"""Tests that a node distinguishes a power loss from a process crash and from a reboot after a clean shutdown."""

import pytest

from cluster.errors import StorageFull, SyncFailed
from cluster.node.membership.data_directory import note_failure
from cluster.node.watchdogs.power_loss import POWER_FILE, PowerLossDetector


@pytest.mark.parametrize(
    ("first", "stops", "second", "lost_before"),
    [("a", False, "a", 0), ("a", True, "b", 0), ("a", False, "b", 2), ("", False, "", 2), ("", True, "", 0)],
    ids=["crash", "reboot", "power loss", "crash without boot ids", "stop without boot ids"],
)
def test_only_a_power_loss_is_remembered(tmp_path, first, stops, second, lost_before):
    detector = PowerLossDetector(tmp_path, 1, first)
    assert detector.lost_before == 0
    if stops:
        detector.record_shutdown()
    detector = PowerLossDetector(tmp_path, 2, second)
    assert detector.lost_before == lost_before
    detector.record_shutdown()
    assert PowerLossDetector(tmp_path, 3, "c").lost_before == lost_before


def test_a_damaged_file_counts_as_a_power_loss(tmp_path):
    (tmp_path / POWER_FILE).write_bytes(b"{garbage")
    assert PowerLossDetector(tmp_path, 7, "a").lost_before == 7


@pytest.mark.parametrize(("error", "lost_before"), [(SyncFailed, 2), (StorageFull, 0)])
def test_a_failed_sync_counts_as_a_power_loss(tmp_path, error, lost_before):
    PowerLossDetector(tmp_path, 1, "a")
    note_failure(tmp_path, error("the disk failed"))
    assert PowerLossDetector(tmp_path, 2, "a").lost_before == lost_before
