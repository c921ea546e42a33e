"""The document type of `moot bench editors`."""

from cluster import Principal, anyone, read
from cluster.yjs.ydocument import YDocument


class Note(YDocument):
    """A Yjs document that anyone may read and edit."""

    gate = anyone

    @read.policy
    def may_read(self, who: Principal) -> bool:
        return True

    @read.policy
    def may_edit(self, who: Principal) -> bool:
        return True
