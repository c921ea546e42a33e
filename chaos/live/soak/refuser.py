"""The document type of the failing requests."""

from cluster import BadRequest, Command, Document, Refused, anyone, on


class Unwanted(Refused):
    """The document accepts no message."""


class Refuser(Document):
    """A document in which every command fails."""

    gate = anyone

    @on.message
    def refuse(self, ctx: Command, number: int) -> None:
        """Refuse the message."""
        raise Unwanted

    @on.message
    def crash(self, ctx: Command) -> None:
        """Fail as a bug would."""
        raise ValueError("this handler always fails")

    @on.http("/reject")
    def reject(self, ctx: Command) -> None:
        """Reject the request."""
        raise BadRequest("this route always fails")
