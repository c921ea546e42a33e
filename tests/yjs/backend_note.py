"""A note that its editors may edit, that `outsider` may open but not read, and that `stranger` may not open."""

from moot import Command, OrderedSet, Principal, anyone, field, on, read
from moot.yjs.ydocument import YDocument


class Note(YDocument):
    viewers: OrderedSet[str] = field.private()

    @read.gate
    def gate(self, who: Principal) -> bool:
        return who.agent != "stranger"

    @read.policy
    def may_read(self, who: Principal) -> bool:
        return who.agent != "outsider"

    @read.policy
    def may_edit(self, who: Principal) -> bool:
        return self.may_read(who) and who.agent not in self.viewers

    @on.construct
    def create(self, ctx: Command) -> None:
        self.viewers.add("viewer")

    @on.message(allow=anyone)
    def promote(self, ctx: Command, agent: str) -> None:
        self.viewers.discard(agent)
