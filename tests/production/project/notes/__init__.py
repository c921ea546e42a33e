"""The site's application: a list of entries, which clients add directly or through a worker."""

from datetime import timedelta

from moot import Command, Document, Maybe, Principal, anyone, field, on, read


class Notes(Document, on_missing="create", page="static/index.html"):
    gate = anyone

    entries: list[str] = field.public([])

    @on.message
    def add(self, ctx: Command, text: str) -> None:
        self.entries.append(text)

    @read.http("/entries")
    def get(self) -> list[str]:
        return self.entries

    @on.http("/entries/{text}")
    def post(self, ctx: Command, text: str) -> None:
        self.entries.append(text)

    @on.http("/asks/{worker}/{text}")
    def delegate(self, ctx: Command, text: str, worker: str) -> None:
        ctx.ask(Principal(worker, "service"), text, then=self.answered, within=timedelta(hours=1))

    @on.answer
    def answered(self, ctx: Command, text: Maybe[str]) -> None:
        self.entries.append(text.value or "")
