"""A document whose handlers fail until it is mended, and the steps that the tests of failed commands share."""

from datetime import timedelta

from cluster.simulate.importing import load

SOURCE = """from datetime import timedelta
from moot import Command, Document, Maybe, Principal, Refused, anyone, field, link, on, read

SECOND = timedelta(seconds=1)

class Loud(Document, space="bell"):
    gate = anyone
    broken: bool = field.public(True)

    @read.export
    def volume(self) -> int:
        return 1 if self.broken else 2

class Bell(Loud, space="bell"):
    calls: list[str] = field.public()
    other: str = field.public("")
    last: str = field.public("")

    neighbor = link(Loud.volume, key=lambda self: self.other)

    @on.link(neighbor)
    def changed(self, ctx: Command) -> None:
        self.note(ctx, f"link {ctx.cause}")

    def note(self, ctx: Command, what: str) -> None:
        self.calls.append(f"{what} by {ctx.sender.agent}")
        assert not self.broken

    @on.message
    def mend(self, ctx: Command) -> None:
        self.broken = False

    @on.message
    def start(self, ctx: Command, what: str, word: str = "tea", count: int = 1) -> None:
        if what == "alarm":
            for number in range(count):
                ctx.after(SECOND, self.ring, word, id=f"a{number}")
        elif what == "every":
            ctx.every(SECOND, self.ring, word, id="e")
        elif what == "ask":
            self.last = ctx.ask(ctx.sender, "", self.answered, SECOND)
        elif what == "send":
            self.last = ctx.send(Bell.hear, "other", word)
        elif what == "then":
            self.last = ctx.send(Bell.hear, "other", word, then=self.heard)
        elif what == "cancel":
            ctx.cancel(ctx.send(Bell.hear, "other", word))
        elif what == "flow":
            ctx.start(self.nap)
        elif what == "await":
            self.last = ctx.start(self.relay)
        elif what == "link":
            self.other = "other"

    @on.message
    def stop(self, ctx: Command, what: str, fails: bool = False) -> int:
        count = ctx.cancel(self.named(what))
        assert not fails
        return count

    @on.message
    def do(self, ctx: Command, steps: list[tuple[str, str]]) -> list[int | None]:
        results: list[int | None] = []
        for verb, what in steps:
            if verb == "set":
                ctx.after(SECOND * 1000, self.ring, "tea", id=what)
            elif verb == "cancel":
                results.append(ctx.cancel(self.named(what)))
            else:
                due = ctx.due(self.named(what))
                results.append(None if due is None else (due - ctx.now) // SECOND)
        return results

    def named(self, what: str) -> object:
        return {"ring": self.ring, "answered": self.answered, "heard": self.heard}.get(what, what)

    @on.message
    def end(self, ctx: Command) -> None:
        ctx.delete()

    @on.alarm
    def ring(self, ctx: Command, word: str) -> None:
        if word == "again" and ctx.due(ctx.cause) is None:
            ctx.after(SECOND * 1000, self.ring, word, id=ctx.cause)
        self.note(ctx, f"{ctx.cause} {word}")

    @on.answer
    def answered(self, ctx: Command, value: Maybe[str]) -> None:
        self.note(ctx, value.get("timeout"))

    @on.answer
    def heard(self, ctx: Command, value: Maybe[int]) -> None:
        self.note(ctx, f"heard {value.get(0) or False}")

    @on.message
    def hear(self, ctx: Command, word: str) -> int:
        self.note(ctx, word)
        return 1

    @on.delete
    def may_delete(self, ctx: Command) -> bool:
        return True

    @on.disconnect
    def left(self, ctx: Command) -> None:
        self.note(ctx, "left")

    async def nap(self, ctx: Command) -> None:
        await ctx.sleep(SECOND)
        self.note(ctx, "flow")

    async def relay(self, ctx: Command) -> None:
        value = await ctx.send(Bell.hear, "other", "tea")
        self.note(ctx, f"heard {value.get(0) or False}")
"""
ANN, ROOT = "ann@acme", "root@acme"
SECOND = timedelta(seconds=1)


def bell_class(folder, source=SOURCE):
    folder.mkdir(exist_ok=True)
    (folder / "bell.py").write_text(source)
    return load(f"{folder / 'bell.py'}:Bell")


def failed(bell):
    return bell.node.document(bell.document).failed


def start(bell, what, **more):
    bell.visitor(ANN).start(what=what, **more)
    bell.advance(SECOND)


def order(bell, kind, entry, **outcome):
    position = bell.node.operator(kind, bell.document, ROOT, {"position": entry.position, **outcome})
    bell.settle()
    return position
