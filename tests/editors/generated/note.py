"""A Yjs document that every user may edit until a role restricts them."""

from moot import Command, Principal, field, on, read
from moot.yjs.ydocument import YDocument


class Note(YDocument):
    restricted: dict[Principal, str] = field.public()

    @read.gate
    def enter(self, who: Principal) -> bool:
        return self.restricted.get(who) != "stranger"

    @read.policy
    def may_read(self, who: Principal) -> bool:
        return True

    @read.policy
    def may_edit(self, who: Principal) -> bool:
        return who not in self.restricted

    @on.message
    def restrict(self, ctx: Command, user: Principal, role: str) -> None:
        self.restricted[user] = role

    @on.message
    def readmit(self, ctx: Command, user: Principal) -> None:
        self.restricted.pop(user, None)
