"""Checks when a simulated document ends."""

from __future__ import annotations

from datetime import timedelta

from cluster.simulate import Simulation

HOUR, MOMENT = timedelta(hours=1), timedelta(milliseconds=1)


def exists(room: Simulation) -> bool:
    return room.node.document(room.document).alive


def assert_ends_after(room: Simulation, period: timedelta) -> None:
    room.advance(period - MOMENT)
    assert exists(room)
    room.advance(MOMENT)
    assert not exists(room)
    assert room.replay().chain == "verified"
