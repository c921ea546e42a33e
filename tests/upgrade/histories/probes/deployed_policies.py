"""Probes of feed policies and of the copies that links hold."""

from tests.upgrade.histories.probes.driver import attempt, evaluate, releases, start


@releases(8, 8)
def probe_gate_named_feed():
    _, ann = start(
        """
        from cluster import Aggregate, measure

        class Probe(Document):
            gate = anyone

            @on.message
            def greet(self, ctx: Command) -> str:
                return "hello"

            @read.export
            def one(self) -> int:
                return 1

        class Ones(Aggregate, source=Probe.one):
            feed = anyone
            total = measure.sum()
        """
    )
    ann.send("greet")


@releases(8)
def probe_copy_that_looks_withheld():
    _, ann = start(
        """
        from cluster import link

        class Probe(Document):
            gate = anyone
            source: str = field.public("")

            @read.export
            def words(self) -> dict[str, str]:
                return {"-withheld": "pin"}

            copy = link(words, key=lambda self: self.source)

            @on.message
            def follow(self, ctx: Command) -> None:
                self.source = ctx.key

            @on.message
            def show(self, ctx: Command) -> str:
                return str(self.copy.value)
        """
    )
    ann.send("follow")
    attempt(ann.send, "show")


@releases(8)
def probe_feed_decorator():
    evaluate("!read.feed(anyone) and 0")
