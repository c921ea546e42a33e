"""A ticket whose gate reads the staff of an organization through a link."""

from moot import Command, Document, Principal, anyone, field, link, on, read


class Org(Document, space="orgs"):
    gate = anyone
    agents: list[Principal] = field.private()

    @on.message
    def employ(self, ctx: Command, agents: list[Principal]) -> None:
        self.agents = agents

    @read.export
    def staff(self) -> list[Principal]:
        return list(self.agents)


class Ticket(Document, space="tickets"):
    subject: str = field.public("Printer")
    staff = link(Org.staff, key=lambda self: "acme")

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.authority == "customers" or who in self.staff.get([])
