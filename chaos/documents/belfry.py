"""The document type that `chaos.sim.local_time` takes through daylight saving transitions."""

from zoneinfo import ZoneInfo

from moot import Command, Document, anyone, field, on

BERLIN = ZoneInfo("Europe/Berlin")


class Belfry(Document):
    """A log of the local times at which two cron alarms fired, rounded down to the half hour."""

    gate = anyone
    rung: list[str] = field.public()

    @on.construct
    def open(self, ctx: Command) -> None:
        ctx.cron("30 2 * * *", self.ring, "daily", zone=BERLIN)
        ctx.cron("30 * * * *", self.ring, "hourly", zone=BERLIN)

    @on.alarm
    def ring(self, ctx: Command, name: str) -> None:
        local = ctx.now.astimezone(BERLIN)
        self.rung.append(f"{name} {local:%H}:{local.minute // 30 * 30:02} {local:%Z}")
