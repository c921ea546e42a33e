"""A Yjs document with roles. tests/editors/provider/team_note.ts is the same document in TypeScript."""

from typing import ClassVar

from moot import Command, Principal, anyone, field, on, read
from moot.yjs.ydocument import YDocument


class TeamNote(YDocument):
    gate = anyone
    compactor: ClassVar[Principal] = Principal("merger", "acme")
    log_bytes_max: ClassVar[int] = 512 * 1024

    roles: dict[Principal, str] = field.private()
    edits: int = field.public(0)

    @read.policy
    def may_edit(self, who: Principal) -> bool:
        return self.roles.get(who) == "editor"

    @read.policy
    def may_read(self, who: Principal) -> bool:
        return who in self.roles

    def edited(self, ctx: Command) -> None:
        self.edits += 1

    @on.message
    def share(self, ctx: Command, user: Principal, role: str) -> None:
        self.roles[user] = role

    @on.delete
    def may_delete(self, ctx: Command) -> bool:
        return True
