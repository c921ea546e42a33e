"""A club that users join with their claims, and whose matches only the club can create."""

from moot import Command, Document, Identity, OrderedSet, Principal, Refused, anyone, field, on, read


class NotInvited(Refused):
    """The address has no invitation."""


class Match(Document, space="matches"):
    gate = anyone

    opener: str = field.public("")
    names: list[str] = field.public()

    @on.message
    def open(self, ctx: Command) -> None:
        self.opener = str(ctx.sender)

    @on.message
    def identify(self, ctx: Command, name: str) -> None:
        self.names.append(name)


class Club(Document, space="clubs"):
    members: OrderedSet[Principal] = field.public()

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who == "ann@test" or who in self.members

    @on.identify
    def identified(self, ctx: Command, user: Identity) -> None:
        if user.email != "bob@example.com" or "players" not in user.groups:
            raise NotInvited()
        self.members.add(ctx.sender)

    @on.message
    def start(self, ctx: Command, key: str) -> None:
        ctx.send(Match.open, key, on_missing="create")
