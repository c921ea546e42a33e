"""The document type of accounts. A node deploys it when the first space gets a balance. The account of a space has the space's
name as its key.

Nodes say how much they have used since they started, and hear how much they may use. Both only grow, so a message that comes
twice or late does no harm.
"""

from cluster import Command, Document, Principal, field, on, read

SHARE = 100
"""A node gets at most this part of what is left."""


class Account(Document, version=1, on_missing="create"):
    """What nodes have drawn of the balance of a space, in steps."""

    paid: int = field.public(0)
    given: int = field.private(0)
    day: int = field.private(0)
    drawn: int = field.public(0)
    processes: dict[str, int] = field.private()
    granted: dict[str, int] = field.private()

    @read.gate
    def is_node(self, who: Principal) -> bool:
        """Documents act under the authority `moot` too, and have a colon in their names."""
        return who.authority == "moot" and ":" not in who.agent

    @read.view
    def left(self) -> int:
        return self.paid + self.given - self.drawn

    @on.message
    def draw(self, ctx: Command, node: str, process: int, used: int, paid: int, daily: int, wanted: int) -> tuple[int, int]:
        """Grant a node up to `wanted` steps beyond those that it has used. Returns what it may use in all since it started, and
        what is left for everybody.

        node: its data directory, because a restored cluster may give a name again. process: greater after each start.
        daily: the first who asks on a day finds at least so much.
        """
        if process > self.processes.get(node, -1):
            self.processes[node], self.granted[node] = process, 0  # what an earlier process had left is lost with it
        if process < self.processes[node]:
            return 0, self.left()
        self.paid = max(self.paid, paid)
        if daily and ctx.now.toordinal() > self.day:
            self.day = ctx.now.toordinal()
            self.given += max(0, daily - self.left())
        before = self.granted[node]
        owed = max(0, used - before)
        self.drawn += owed
        more = max(0, min(used + wanted - before - owed, (self.left() + SHARE - 1) // SHARE))
        self.drawn += more
        self.granted[node] = before + owed + more
        return self.granted[node], self.left()
