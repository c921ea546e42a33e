"""Tests that the marker of the running command survives a crash, and that two crashes make the command a suspect."""

from __future__ import annotations

import os
from pathlib import Path

from cluster.documents.sandbox.author_types import PREFIX
from cluster.node.watchdogs.poison import PageMarker
from tests.node.watchdogs.poison_command import COMMAND


def die_while_running(directory: Path, index: int) -> None:
    """A process that dies after it marked a command."""
    PageMarker(directory).note(3, index, 1, COMMAND)


def test_a_command_that_crashed_the_process_twice_is_a_suspect(tmp_path: Path) -> None:
    die_while_running(tmp_path, 7)
    assert PageMarker(tmp_path).suspected_offset(3, 7) is None
    die_while_running(tmp_path, 7)
    marker = PageMarker(tmp_path)
    assert marker.suspected_offset(3, 7) == 1
    assert marker.suspects() == [(3, 7, 1)]
    assert marker.suspected_offset(3, 8) is None


def test_two_different_commands_are_no_suspects(tmp_path: Path) -> None:
    die_while_running(tmp_path, 7)
    die_while_running(tmp_path, 8)
    assert PageMarker(tmp_path).suspects() == []


def test_a_crash_between_commands_blames_no_command(tmp_path: Path) -> None:
    for _ in range(3):
        marker = PageMarker(tmp_path)
        marker.note(3, 7, 1, COMMAND)
        marker.clear()
    assert PageMarker(tmp_path).suspects() == []


def test_a_damaged_count_file_is_an_empty_one(tmp_path: Path) -> None:
    die_while_running(tmp_path, 7)
    PageMarker(tmp_path)
    (tmp_path / "suspects.json").write_text("{garbage")
    die_while_running(tmp_path, 7)
    assert PageMarker(tmp_path).suspects() == []


def test_a_command_that_was_stuck_is_a_suspect_at_once_and_its_line_is_known(tmp_path: Path) -> None:
    marker = PageMarker(tmp_path)
    marker.note(3, 7, 1, COMMAND)
    os.write(marker.stack_file, f'  File "{PREFIX}ab12/chat.py", line 12 in say\n'.encode())
    marker = PageMarker(tmp_path)
    assert (marker.suspects(), marker.stuck_at) == ([(3, 7, 1)], {(3, 7, 1): "chat.py:12"})
