"""The code and the documents of the measured shard."""

from dataclasses import replace
from typing import NamedTuple

from cluster.documents.deploy.bundle import from_source
from cluster.foundation.session.operations import Kind
from tests.costs.budgets import ROWS
from tests.costs.world import CONFIG, MeteredWorld

DAY_MS = 86_400_000
ALARM_DAYS = 10

HEAD = """
from datetime import timedelta
from moot import Aggregate, Command, Document, Maybe, Principal, Record, anyone, field, link, measure, on, read
"""
SPARE_FIELD = """
    spare: str = field.private("")
"""
SPARE_HANDLER = """
    @on.alarm
    def unused(self, ctx: Command) -> None:
        self.count += 2
"""
ITEM = f"""{HEAD}
class Item(Document, space="items", version=1):
    gate = anyone
    listing = anyone
    count: int = field.public(0)
    text: str = field.public("")
{SPARE_FIELD}
    @read.export
    def counted(self) -> int:
        return self.count

    @on.construct
    def create(self, ctx: Command, alarm_s: int = 0, asks: bool = False, text: str = "") -> None:
        self.text = text
        if alarm_s:
            ctx.after(timedelta(seconds=alarm_s), self.ring)
        if asks:
            ctx.ask(Principal("bob", "acme"), "job", then=self.done, within=timedelta(days={2 * ALARM_DAYS}))

    @on.message
    def add(self, ctx: Command) -> None:
        self.count += 1

    @on.message
    def tell(self, ctx: Command, key: str) -> None:
        ctx.send(Item.add, key)

    @on.alarm
    def ring(self, ctx: Command) -> None:
        self.count += 1

    @on.answer
    def done(self, ctx: Command, answer: Maybe[str]) -> None:
        self.count += 1
{SPARE_HANDLER}
class Items(Aggregate, source=Item.counted):
    gate = anyone
    items = measure.count()
    total = measure.sum()
    ranked = measure.index()
"""
MIRROR = f"""{ITEM}
class Mirror(Document):
    gate = anyone
    count: int = field.public(0)
    source = link(Item.counted, key=lambda self: "source")

    @on.message
    def look(self, ctx: Command) -> int:
        return self.source.get(0)
"""
LISTENER = f"""{MIRROR}
    @on.link(source)
    def hear(self, ctx: Command) -> None:
        self.count = self.source.get(0)
"""
NOTE = f"""{HEAD}
class Summary(Record):
    text: str

class Note(Document):
    gate = anyone
    text: str = field.public("")

    @on.construct
    def create(self, ctx: Command, text: str) -> None:
        self.text = text

    @read.export
    def summary(self) -> Summary:
        return Summary(self.text)

class Notes(Aggregate, source=Note.summary):
    gate = anyone
    every = measure.index(words="text")
"""
OWNED = f"""{HEAD}
class Summary(Record):
    text: str
    owner: Principal

class Note(Document):
    gate = anyone
    value: Summary | None = field.public(None)

    @on.construct
    def create(self, ctx: Command, text: str, owner: Principal) -> None:
        self.value = Summary(text, owner)

    @read.export
    def summary(self) -> Summary | None:
        return self.value

class Notes(Aggregate, source=Note.summary):
    gate = anyone
    mine = measure.index(of="owner", words="text")
    by_text = measure.index("text")
"""
GROUPED = f"""{NOTE}
    times = measure.group("text")
"""
COUNTED = f"""{MIRROR}
    @read.export
    def seen(self) -> int:
        return self.source.get(-1)

class Mirrors(Aggregate, source=Mirror.seen):
    gate = anyone
    mirrors = measure.count()
"""
ROOM = f"""{HEAD}
class Room(Document, delete_after=timedelta(seconds=10)):
    gate = anyone
    listing = anyone
    count: int = field.public(0)

    @on.connect
    def arrive(self, ctx: Command) -> None:
        self.count += 1
"""

CLUB = f"""{HEAD}
class Club(Document, space="clubs"):
    gate = anyone

    @read.policy(shared_with="matches")
    def is_member(self, who: Principal) -> bool:
        return True


class Match(Document, space="matches"):
    is_member = read.policy_of(Club.is_member, key="club")
    gate = anyone
    club: str = field.public("club000")
    note: str = field.visible(is_member, "for members")
"""


class Size(NamedTuple):
    """How much a shard stores.

    documents: the documents without pending work.
    history: the commands of the document `subject`.
    alarms, asks, links: the further documents that have one of these.
    """

    documents: int
    history: int
    alarms: int
    asks: int
    links: int


def deploy(world, space, source, entry=""):
    code = from_source(source, entry=entry and f"document:{entry}")
    return world.call("DeploySpace", space=space, bundle=code.encode())


def request(world, kind, key, channel="", payload=None, space="items", **more):
    """Send a client's operation to the leader until it succeeds, and return the result."""
    return world.client(world.leading.name).result(kind, key, channel, payload, space=space, **more)


def create(world, prefix, count, space="items", **parameters):
    """Create documents whose keys are `prefix` and three digits."""
    client = world.client(world.leading.name)
    keys = [f"{prefix}{number:03}" for number in range(count)]
    client.result(Kind.CREATE, keys[0], "", parameters, space=space)  # waits for the code
    for start in range(1, count, ROWS):
        for number in [client.submit(Kind.CREATE, key, "", parameters, space=space) for key in keys[start : start + ROWS]]:
            assert client.reply_to(number).failure is None


def write(world, key, times=1):
    for _ in range(times):
        request(world, Kind.SEND, key, "add")


def filled(size):
    """Return an idle cluster of this size. As in any large shard, the log no longer reaches back to the creations."""
    world = MeteredWorld(size, core=replace(CONFIG, log_kept_ms=1_000))
    world.bootstrap()
    deploy(world, "items", ITEM)
    deploy(world, "mirrors", MIRROR, "Mirror")

    for key in ("source", "subject"):
        request(world, Kind.CREATE, key)
    write(world, "subject", size.history)
    create(world, "plain", size.documents)
    create(world, "alarm", size.alarms, alarm_s=ALARM_DAYS * DAY_MS // 1000)
    create(world, "ask", size.asks, asks=True)
    create(world, "link", size.links, "mirrors")

    world.settle()
    return world
