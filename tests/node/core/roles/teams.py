"""The source of teams that can end, and of notes to which a role on their team can be appended."""

TEAM = """
from datetime import timedelta
from moot import Aggregate, Command, Document, Principal, Record, anyone, field, link, measure, on, read

class Team(Document, space="teams", on_missing="create", delete_after=timedelta(seconds=20)):
    gate = anyone

    @read.policy(shared_with="notes")
    def is_member(self, who: Principal) -> bool:
        return True

    @read.export
    def members(self) -> list[Principal]:
        return []

    @on.message
    def leave(self, ctx: Command) -> None:
        ctx.delete()

    @on.delete
    def may_delete(self, ctx: Command) -> bool:
        return True

class Row(Record):
    team: str
    size: int = 0

class Note(Document, space="notes"):
    team: str = field.public("acme")
"""
ROLE = """
    gate = anyone
    is_member = read.policy_of(Team.is_member, key="team")
"""
