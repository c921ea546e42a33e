"""Probes of the stored rows and hidden fields in results, refusals and asks."""

from tests.upgrade.histories.probes.driver import attempt, releases, start


@releases(4)
def probe_hidden_rows():
    _, ann = start(
        """
        class Line(Record):
            text: str
            pin: int = field.private(7)

        class Rang(Event):
            pass

        class Probe(Document):
            gate = anyone

            @read.policy
            def may_read(self, line: Line, who: Principal) -> bool:
                return False

            lines: Table[Line] = field.visible(may_read)

            @on.message
            def result(self, ctx: Command) -> Line:
                return self.lines.put(Line('hidden'))

            @on.message
            def refusal(self, ctx: Command) -> None:
                raise Refused(self.lines.latest())

            @on.message
            def request(self, ctx: Command) -> None:
                ctx.ask(ctx.sender, Line('new'), self.got, timedelta(1))

            @on.message
            def option(self, ctx: Command) -> None:
                ctx.emit(Rang(), disclose=False)

            @on.answer
            def got(self, ctx: Command, value: Maybe[int]) -> None: ...
        """
    )
    for message in (ann.result, ann.refusal, ann.request, ann.option):
        attempt(message)
