"""The simulator's document with a signed webhook. It lists the deliveries that ran."""

from cluster import Command, Document, Refused, Request, anyone, field, on


class NotYet(Refused):
    """The provider must deliver the event again."""


class Payee(Document, on_missing="create"):
    gate = anyone

    ran: list[str] = field.public()

    @on.webhook("payments")
    def paid(self, ctx: Command, request: Request) -> None:
        self.ran.append(ctx.cause)
        if request.body == b"refuse":
            raise NotYet()
