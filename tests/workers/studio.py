"""A document whose worker sends it drafts and files before it answers."""

from datetime import timedelta

from moot import Blob, Command, Document, Maybe, Principal, Refused, anyone, field, on


class Empty(Refused):
    pass


class Studio(Document):
    gate = anyone
    drafts: list[str] = field.public()
    file: Blob | None = field.public(None)
    result: str = field.public("")

    @on.message
    def order(self, ctx: Command) -> None:
        ctx.ask(Principal("artist", "acme"), "portrait", then=self.done, within=timedelta(minutes=5))

    @on.message
    def draft(self, ctx: Command, text: str) -> int:
        if not text:
            raise Empty()
        self.drafts.append(f"{ctx.sender}: {text}")
        return len(self.drafts)

    @on.message
    def attach(self, ctx: Command, file: Blob) -> None:
        self.file = file

    @on.answer
    def done(self, ctx: Command, result: Maybe[str]) -> None:
        self.result = result.get(ctx.refused)
