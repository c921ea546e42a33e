"""A simulated cluster whose documents grant access through links."""

from __future__ import annotations

from typing import Any

from cluster.documents.runtime import Settings
from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId, ShardId
from cluster.shard.model.link_freshness import GRACE_MS
from tests.node.core.alarm_cluster import authored
from tests.node.core.world import Client, World

SPACE = "desk"
SOURCE = """
from moot import Aggregate, Command, Document, Principal, Record, anyone, field, link, measure, on, read

class Line(Record):
    agents: int

class Desk(Document):
    own: list[Principal] = field.private()
    parent: str = field.private("")
    notes: list[str] = field.public()

    @read.export
    def staff(self) -> list[Principal]:
        return [*self.own, *[who for who in self.inherited.get([]) if who not in self.own]]

    inherited = link(staff, key=lambda self: self.parent)

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.agent == "alice" or who in self.inherited.get([])

    @on.message
    def employ(self, ctx: Command, staff: list[Principal]) -> None:
        self.own = staff

    @on.message
    def join(self, ctx: Command, parent: str) -> None:
        self.parent = parent

    @on.message
    def note(self, ctx: Command, text: str) -> None:
        self.notes.append(text)

    @read.export
    def line(self) -> Line:
        return Line(len(self.inherited.get([])))

class Lines(Aggregate, source=Desk.line):
    gate = anyone
    agents = measure.sum("agents")
"""
_CHECKED_NOTE = """        assert ctx.sender in self.inherited.get([])
        self.notes.append(text)

    @on.message
    def remark(self, ctx: Command, text: str) -> None:
        self.notes.append(text)
"""
CHECKING_HANDLER = SOURCE.replace('who.agent == "alice" or who in self.inherited.get([])', "True").replace(
    "        self.notes.append(text)\n", _CHECKED_NOTE
)
"""A variant that admits everyone. The handler `note` checks the link itself, and `remark` does not."""
AL, DI = "al@acme", "di@acme"


class Office:
    """A chain of documents, each of which admits the staff of those before it. The first is alone in its shard."""

    def __init__(self, length: int = 2, settings: Settings | None = None, source: str = SOURCE, **options: Any) -> None:
        self.world: World
        self.client: Client
        self.world, self.client = authored(SPACE, source, settings, **options)
        keys = [f"k{number}" for number in range(40)]
        last = ShardId(len({self.world.shard_of(key, SPACE) for key in keys}))
        self.org = next(key for key in keys if self.world.shard_of(key, SPACE) == last)
        self.chain = [self.org, *[key for key in keys if self.world.shard_of(key, SPACE) == 1][: length - 1]]
        self.ticket = self.chain[-1]
        for parent, key in zip(["", *self.chain], self.chain, strict=False):
            self.client.result(Kind.CREATE, key, space=SPACE)
            self.send(key, "join", parent=parent)
        self.employ(AL)
        self.world.run(200)

    def send(self, key: str, channel: str, **parameters: object) -> None:
        self.client.result(Kind.SEND, key, channel, parameters, space=SPACE)

    def employ(self, *staff: str) -> None:
        self.send(self.org, "employ", staff=staff)

    def outcome(self, who: str, kind: Kind = Kind.READ, **more: object) -> str:
        """The reason why the first attempt to use the ticket fails, or an empty string."""
        given = ("note", {"text": ""}) if kind == Kind.SEND else ("", None)
        failure = self.client.call(kind, self.ticket, *given, space=SPACE, principal=who, **more).failure
        return "" if failure is None else failure.reason

    def evict(self) -> None:
        self.world.run(3_000)
        assert self.world.leader(self.ticket, SPACE).core.replicas[ShardId(1)].cache.peek(SPACE, self.ticket) is None

    def agents(self) -> int:
        return int(self.client.result(Kind.QUERY, "", "Lines", b"", space=SPACE)["value"]["agents"])

    def lose_source(self) -> None:
        """Stop two replicas of the first document's shard, and none of the others' shard."""
        for name in ("n4", "n5"):
            self.world.nodes[NodeId(name)].crash()
        self.world.run(3_000 + len(self.chain) * GRACE_MS)
