"""Probes of how input reaches a handler: the hooks of records, repeated names, and repeated webhook bodies."""

from datetime import timedelta

from tests.upgrade.histories.probes.driver import attempt, evaluate, releases, start

PRICE = """
class Price(Record):
    amount: int

    def __post_init__(self) -> None:
        self.amount *= 100
"""


@releases(8)
def probe_hooks_of_input():
    document, ann = start(
        f"""{PRICE}
class Till(Document):
    gate = anyone
    seen: list[int] = field.public()

    @on.message
    def pay(self, ctx: Command, price: Price) -> None:
        self.seen.append(price.amount)
        ctx.ask(ctx.sender, 1, self.got, timedelta(1))

    @on.answer
    def got(self, ctx: Command, price: Maybe[Price]) -> None:
        self.seen.append(price.value.amount)

    @on.http("/pay")
    def post(self, ctx: Command, request: Request, note: str = "") -> str:
        return f"{{request.json(Price).amount}} {{note}} {{len(str(request.query))}}"
"""
    )
    ann.pay(price={"amount": 1})
    ann.asks()[0].answer({"amount": 2})
    attempt(ann.http.post, "/pay?note=a", json={"amount": 3})
    document.advance(timedelta(hours=1))


@releases(8)
def probe_repeated_names():
    evaluate(
        r"""
        Request('POST', body=b'a=1&a=2', media_type=FORM).form()
        Request('POST', body=b'payload=1&payload=2', media_type=FORM).json()
        Request('POST', body=FILE + FILE + b'--b--', media_type='multipart/form-data').files()['a'].data
        Request('POST', body=FILE + TEXT + b'--b--', media_type='multipart/form-data').files()
        """,
        module=r"""
        FORM = 'application/x-www-form-urlencoded'
        FILE = b'--b\r\nContent-Disposition: form-data; name="a"; filename="f"\r\n\r\none\r\n'
        TEXT = b'--b\r\nContent-Disposition: form-data; name="a"\r\n\r\ntwo\r\n'
        """,
    )


@releases(8)
def probe_repeated_bodies():
    document, _ = start(
        """
        class Hook(Document):
            gate = anyone
            ran: int = field.public(0)

            @on.webhook("pushes")
            def pushed(self, ctx: Command) -> None:
                self.ran += 1
        """
    )
    for id in "ab":
        document.webhook("pushes", id=id, body=b"{}", headers={"ce-source": "github"})
