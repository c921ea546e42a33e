"""Tickets that use the policy of an organization, which a ticket can also ask to change its agents."""

from moot import Command, Document, Principal, anyone, field, on, read


class Organization(Document, space="orgs"):
    gate = anyone

    agents: list[Principal] = field.private()

    @read.policy(shared_with="tickets")
    def is_agent(self, who: Principal) -> bool:
        return who in self.agents

    @on.message
    def employ(self, ctx: Command, agents: list[Principal]) -> None:
        self.agents = agents


class Ticket(Document, space="tickets"):
    gate = anyone
    is_agent = read.policy_of(Organization.is_agent, key="org")

    org: str = field.public("acme")
    notes: str = field.visible(is_agent, "")

    @on.message(allow=is_agent)
    def note(self, ctx: Command, text: str) -> None:
        self.notes = text

    @on.message
    def reassign(self, ctx: Command, agents: list[Principal]) -> None:
        ctx.send(Organization.employ, self.org, agents)
