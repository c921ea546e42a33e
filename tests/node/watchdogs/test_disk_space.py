"""Tests for how a node manages free disk space, and how often it measures it."""

from __future__ import annotations

import errno
import os

from cluster.ids import NodeId
from cluster.node.watchdogs.disk_space import LOOK_EVERY_BYTES, LOOK_EVERY_MS, DiskSpace, engine_settings, reserve_bytes
from cluster.shard.storage.rocks import MIB, RocksSettings

LEAST = 64 * MIB


class Disk:
    room = LEAST

    def __call__(self, now_ms: float) -> int:
        if self.room < 0:
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
        return self.room


def test_commands_are_rejected_before_entries_and_unknown_free_space_keeps_the_last_state() -> None:
    disk = Disk()
    space = DiskSpace(NodeId("n1"), disk, LEAST)
    found = []
    for room in (LEAST, LEAST - 1, 2 * reserve_bytes(LEAST), 2 * reserve_bytes(LEAST) - 1, -1, LEAST):
        disk.room = room
        space.look(0.0)
        found.append((bool(space.refusal), bool(space.exhausted)))
    assert found == [(False, False), (True, False), (True, False), (True, True), (True, True), (False, False)]


def test_half_of_the_reserve_is_unavailable_to_entries() -> None:
    disk, reserve = Disk(), reserve_bytes(LEAST)
    space = DiskSpace(NodeId("n1"), disk, LEAST)
    found = []
    for room in (reserve, reserve // 2 + 800, reserve // 2, 0):
        disk.room = room
        space.look(0.0)
        found.append(space.entries_bytes)
    assert found == [reserve // 16, 100, 0, 0]


def test_free_space_is_checked_after_an_interval_or_many_bytes() -> None:
    space = DiskSpace(NodeId("n1"), Disk(), LEAST)
    assert space.is_due(0.0)
    space.look(0.0)
    space.wrote(LOOK_EVERY_BYTES - 1)
    assert not space.is_due(LOOK_EVERY_MS)
    assert space.is_due(LOOK_EVERY_MS + 1)
    space.wrote(1)
    assert space.is_due(0.0)
    space.look(0.0)
    assert not space.is_due(0.0)


def test_small_disks_get_small_memtables_and_the_reserve_holds_what_they_flush() -> None:
    usual = engine_settings(512 * MIB, 1 << 40, -1)
    assert usual == RocksSettings(reserve_bytes=128 * MIB)
    small = engine_settings(LEAST, 200 * MIB, -1)
    assert small.memtable_bytes < small.reserve_bytes == 16 * MIB
    assert small.wal_bytes_max < 20 * MIB


def test_reported_free_space_agrees_with_the_behavior_of_the_node_despite_rounding() -> None:
    """A leader that takes two followers for full refuses all commands. They would make no room, because they have some."""
    disk, least = Disk(), 69_905_066
    space = DiskSpace(NodeId("n1"), disk, least)
    told = []
    for room in (least, least - 1):
        disk.room = room
        space.look(0.0)
        told.append([space.advertised_mib(free) for free in (None, 64, 66, 72)])
    assert told == [[None, 66, 66, 72], [None, 64, 65, 65]]


def test_a_node_reclaims_space_while_it_is_low_but_still_writable() -> None:
    """And not while another program is just filling the disk."""
    disk, asked = Disk(), []
    space = DiskSpace(NodeId("n1"), disk, LEAST, lambda _: asked.append(disk.room))
    reserve = reserve_bytes(LEAST)
    for second, room in enumerate((LEAST - 1, 2 * reserve - 1, reserve, LEAST - 2, 0, LEAST)):
        disk.room = room
        for part in range(2):
            space.look(1000.0 * second + 500.0 * part)
            assert space.may_tidy == (asked[-1:] == [room])
    assert asked == 2 * [2 * reserve - 1]
