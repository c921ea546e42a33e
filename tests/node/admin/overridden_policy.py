"""The source of a class that overrides an inherited policy, which older formats ignore."""

OVERRIDDEN = """
from cluster import Command, Document, Principal, anyone, on, read

class Report(Document):
    gate = anyone

    @read.policy
    def is_reader(self, who: Principal) -> bool:
        return True

    @on.message(allow=is_reader)
    def quote(self, ctx: Command) -> None:
        pass

class Board(Report):
    @read.policy
    def is_reader(self, who: Principal) -> bool:
        return False
"""
