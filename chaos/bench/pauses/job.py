"""The document type of `moot bench operations`."""

from datetime import timedelta

from cluster import Command, Document, Maybe, Principal, anyone, field, on


class Job(Document, version=1):
    """A small document with a pending alarm and an open ask."""

    gate = anyone

    events: int = field.public(0)

    @on.construct
    def create(self, ctx: Command) -> None:
        ctx.after(timedelta(days=30), self.remind)
        ctx.ask(Principal("runner", "service"), "job", then=self.finish, within=timedelta(days=9))

    @on.message
    def touch(self, ctx: Command) -> None:
        self.events += 1

    @on.alarm
    def remind(self, ctx: Command) -> None:
        self.events += 1

    @on.answer
    def finish(self, ctx: Command, answer: Maybe[str]) -> None:
        self.events += 1

    @on.alarm
    def never_scheduled(self, ctx: Command) -> None:
        self.events += 1
