"""A task that admits only its team's staff, and links to its parent task."""

from moot import Command, Document, Principal, anyone, field, link, on, read


class Team(Document, space="teams"):
    gate = anyone

    staff: list[Principal] = field.private()

    @on.construct
    def open(self, ctx: Command, staff: list[Principal]) -> None:
        self.staff = staff

    @read.export
    def roster(self) -> list[Principal]:
        return list(self.staff)


class Task(Document, space="tasks"):
    title: str = field.public("")
    signed: dict[str, str] = field.public()

    @read.export
    def known_as(self) -> str:
        return self.title

    team = link(Team.roster, key=lambda self: "red")
    parent = link(known_as, key=lambda self: "parent")

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who in self.team.get([])

    @on.construct
    def open(self, ctx: Command, title: str = "") -> None:
        self.title = title

    @on.message
    def sign(self, ctx: Command) -> None:
        self.signed[str(ctx.sender)] = self.parent.get("")
