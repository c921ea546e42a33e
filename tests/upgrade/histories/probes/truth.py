"""Probes of truth tests, Unicode, `pow` with a modulus, and the parts of principals."""

from tests.upgrade.histories.probes.driver import attempt, evaluate, releases, start


@releases(8)
def probe_truth():
    evaluate(
        """
        held = [len]; 1 if held[0] else 2
        held = [(each for each in [])]; bool(held[0])
        any([len]), all([len]), len(list(filter(None, [len])))
        """
    )


@releases(8)
def probe_truth_of_an_empty_result():
    _, ann = start(
        """
        class Probe(Document):
            gate = anyone
            seen: str = field.public("")

            @on.message
            def go(self, ctx: Command) -> str:
                return ctx.ask(ctx.sender, 1, self.done, timedelta(days=1))

            @on.answer
            def done(self, ctx: Command, done: Maybe[None]) -> None:
                self.seen = str([bool(each) for each in [done]])
        """
    )
    ann.send("go")
    attempt(ann.asks()[0].answer, None)


@releases(8)
def probe_unicode():
    evaluate(r"'STRA\u1e9eE'.lower(), '\u1e9e'.isalpha(), '\u4e24'.isnumeric()")


@releases(8)
def probe_modulus():
    evaluate("pow(2, 3, Decimal(7))", "from decimal import Decimal")


@releases(8)
def probe_parts():
    evaluate("Principal(5, 'acme')")
