"""The document of runs with disasters. Its state is the list of the commands that it ran."""

from cluster import Command, Document, Maybe, anyone, field, on


class Journal(Document, on_missing="create"):
    """Each line is `KIND NUMBER TOKEN`. The random token tells apart two runs of one command in different log entries."""

    gate = anyone

    lines: list[str] = field.public()
    pending: dict[str, int] = field.private()

    def write(self, ctx: Command, kind: str, number: int) -> str:
        line = f"{kind} {number} {ctx.random.below(1_000_000_000)}"
        self.lines.append(line)
        return line

    @on.message
    def note(self, ctx: Command, number: int) -> str:
        return self.write(ctx, "note", number)

    @on.message
    def halt(self, ctx: Command, number: int) -> str:
        """Like `note`. The simulator makes it halt some replicas."""
        return self.write(ctx, "halt", number)

    @on.message
    def pay(self, ctx: Command, number: int, payee: str) -> str:
        self.pending[ctx.send(Journal.receive, payee, number, then=self.settled, on_missing="create")] = number
        return self.write(ctx, "paid", number)

    @on.message
    def receive(self, ctx: Command, number: int) -> int:
        self.write(ctx, "received", number)
        return number

    @on.answer
    def settled(self, ctx: Command, taken: Maybe[int]) -> None:
        self.write(ctx, "settled" if taken.get(0) else "refunded", self.pending.pop(ctx.cause))
