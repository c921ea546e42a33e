"""The simulator's own document whose messages take as long as they say. `chaos.bench.overload` has it, too."""

from cluster import Command, Document, anyone, field, on


class Work(Document, version=1):
    """Works for its senders, and counts how often. number: tells messages apart."""

    gate = anyone
    done: int = field.public(0)

    @on.message
    def work(self, ctx: Command, steps: int = 0, number: int = 0) -> int:
        for _ in range(steps):
            pass
        self.done += 1
        return self.done

    @on.message
    def devour(self, ctx: Command, steps: int = 0, number: int = 0) -> None:
        """Fails at the end of its budget. It asks for all of it at once: a simulation only pretends that time passes."""
        self.done += len("x" * 1_000_000_000)
