"""A note that its editors may edit, that `outsider` may open but not read, and that `stranger` may not open."""

from typing import ClassVar

from moot import Command, OrderedSet, Principal, Refused, anyone, field, on, read
from moot.yjs.ydocument import YDocument


class Locked(Refused):
    """The note accepts no edits."""


class Note(YDocument):
    log_bytes_max: ClassVar[int] = 1024 * 1024

    viewers: OrderedSet[str] = field.private()
    outsiders: OrderedSet[str] = field.private()
    is_locked: bool = field.private(False)

    @read.gate
    def gate(self, who: Principal) -> bool:
        return who.agent != "stranger"

    @read.policy
    def may_read(self, who: Principal) -> bool:
        return who.agent not in self.outsiders

    @read.policy
    def may_edit(self, who: Principal) -> bool:
        return self.may_read(who) and who.agent not in self.viewers

    @on.construct
    def create(self, ctx: Command) -> None:
        self.viewers.add("viewer")
        self.outsiders.add("outsider")

    def edited(self, ctx: Command) -> None:
        if self.is_locked:
            raise Locked()

    @on.message(allow=anyone)
    def promote(self, ctx: Command, agent: str) -> None:
        self.viewers.discard(agent)

    @on.message(allow=anyone)
    def expel(self, ctx: Command, agent: str) -> None:
        self.outsiders.add(agent)

    @on.message(allow=anyone)
    def lock(self, ctx: Command, is_locked: bool) -> None:
        self.is_locked = is_locked
