"""Tickets that only the agents of an organization may see, with a member for each unhappy path of the page."""

from moot import Command, Document, Principal, Record, Refused, Table, anyone, field, on, read


class Rude(Refused):
    """Comments must be polite."""


class Comment(Record):
    text: str
    place: str
    counts: dict[str, int]


class Organization(Document, space="orgs", on_missing="create"):
    gate = anyone

    agents: list[Principal] = field.private()

    @read.policy(shared_with="tickets")
    def is_agent(self, who: Principal) -> bool:
        return who in self.agents

    @on.message
    def employ(self, ctx: Command, agents: list[Principal]) -> None:
        self.agents = agents


class Ticket(Document, space="tickets"):
    """A customer's problem."""

    is_agent = read.policy_of(Organization.is_agent, key="org")

    org: str = field.private("main")
    comments: Table[Comment] = field.public()
    urgent: int = field.public(0)

    @read.gate
    def admits(self, who: Principal) -> bool:
        return self.is_agent(who)

    @on.message
    def comment(self, ctx: Command, text: str, is_urgent: bool = False) -> int:
        if text == "rude":
            raise Rude()
        self.comments.put(Comment(text, "underneath", {"letters": len(text)}))
        self.urgent += is_urgent
        return len(self.comments)

    @on.message
    def remove(self, ctx: Command, row: str) -> None:
        self.comments.remove(self.comments[row])

    @read.view
    def share(self) -> float:
        return self.urgent / len(self.comments)

    @read.view
    def found(self, word: str) -> int:
        return len([each for each in self.comments if word in each.text])
