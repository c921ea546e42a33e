"""The document type whose alarms `chaos.sim.failed_commands` lets fail, and then repeats or withdraws."""

from datetime import timedelta

from moot import Command, Document, anyone, field, on


class Fuse(Document):
    """A log of the alarms that have run. Every alarm fails until the document is mended."""

    gate = anyone
    is_mended: bool = field.public(False)
    rung: list[int] = field.public()
    withdrawn: list[int] = field.public()
    revived: list[int] = field.public()

    @on.construct
    def open(self, ctx: Command, alarms: int) -> None:
        for number in range(alarms):
            ctx.after(timedelta(milliseconds=300 * number), self.ring, number, id=str(number))

    @on.message
    def mend(self, ctx: Command) -> None:
        self.is_mended = True

    @on.message
    def cancel(self, ctx: Command, number: int) -> None:
        self.withdrawn.append(number)
        if ctx.due(str(number)) is not None:
            ctx.cancel(str(number))

    @on.message
    def postpone(self, ctx: Command, number: int) -> None:
        self.withdrawn.append(number)
        ctx.after(timedelta(days=3_650), self.ring, number, id=str(number))

    @on.message
    def end(self, ctx: Command) -> None:
        ctx.delete()

    @on.alarm
    def ring(self, ctx: Command, number: int) -> None:
        self.rung.append(number)
        if number in self.withdrawn:
            self.revived.append(number)
        assert self.is_mended, "the fuse has blown"
