"""The document type whose alarms `chaos.sim.failed_commands` lets fail, and then repeats."""

from datetime import timedelta

from moot import Command, Document, anyone, field, on


class Fuse(Document):
    """A log of the alarms that have run. Every alarm fails until the document is mended."""

    gate = anyone
    is_mended: bool = field.public(False)
    rung: list[int] = field.public()

    @on.construct
    def open(self, ctx: Command, alarms: int) -> None:
        for number in range(alarms):
            ctx.after(timedelta(milliseconds=300 * number), self.ring, number)

    @on.message
    def mend(self, ctx: Command) -> None:
        self.is_mended = True

    @on.alarm
    def ring(self, ctx: Command, number: int) -> None:
        self.rung.append(number)
        assert self.is_mended, "the fuse has blown"
