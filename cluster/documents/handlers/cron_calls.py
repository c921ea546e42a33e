"""The stored form of an alarm that follows a cron schedule.

It is an ordinary `Alarm` whose interval is `CRON` and whose arguments are wrapped in a `CronCall`. Other alarms therefore keep
their encoding, and a schedule is replaced, cancelled, exported and upgraded together with its alarm.
"""

from __future__ import annotations

from typing import Final

import msgspec

from cluster.documents.local_time.cron import Cron
from cluster.documents.local_time.zones import Zones

CRON: Final = -1


class CronCall(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A cron schedule and the arguments for its handler, which are stored together as JSON.

    zone: the name of the time zone, or empty for UTC, which needs no rules.
    """

    expression: str
    zone: str
    arguments: msgspec.Raw = msgspec.Raw(b"{}")

    def with_arguments(self, arguments: bytes) -> bytes:
        """Encode this schedule with a handler's arguments."""
        return msgspec.json.encode(CronCall(self.expression, self.zone, msgspec.Raw(arguments)))

    def next_ms(self, now_ms: int, zones: Zones) -> int | None:
        """Return the first firing time after now, or None if the calendar ends first."""
        found = Cron(self.expression).next(now_ms // 1000 + 1, zones[self.zone]._moot_timeline if self.zone else None)
        return None if found is None else found * 1000

    def moved_ms(self, due_ms: int, old: Zones, new: Zones) -> int:
        """Return the time of a pending firing under new rules. It keeps its wall time, so that it does not fire twice."""
        if not self.zone:
            return due_ms
        instant = due_ms // 1000
        timeline = new[self.zone]._moot_timeline
        offset = old[self.zone]._moot_timeline.span(instant).type.offset
        if offset == timeline.span(instant).type.offset or Cron(self.expression).is_hourly:
            return due_ms
        wall = instant + offset
        moved = wall - timeline.at_wall(wall, 0).offset
        span = timeline.span(moved)
        return 1000 * (moved if moved + span.type.offset == wall else span.start)


decode_cron_call: Final = msgspec.json.Decoder(CronCall).decode
