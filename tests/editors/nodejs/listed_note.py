"""A Yjs document with a feed. Everyone may edit it, except the reader and the stranger."""

from moot import Aggregate, Command, Principal, Record, anyone, measure, on, read
from moot.yjs.ydocument import YDocument


class Revision(Record):
    number: int


class Note(YDocument):
    gate = anyone
    listing = anyone

    @read.policy
    def may_read(self, who: Principal) -> bool:
        return who != "stranger@acme"

    @read.policy
    def may_edit(self, who: Principal) -> bool:
        return who not in ("reader@acme", "stranger@acme")

    @on.delete
    def may_delete(self, ctx: Command) -> bool:
        return True

    @read.export
    def revision(self) -> Revision:
        return Revision(self.last)


class Revisions(Aggregate, source=Note.revision):
    gate = anyone
    feed = anyone

    notes = measure.count()
