"""The second version of `ledgers.Ledger`, whose upgrade rewrites every row."""

from cluster import Before, Command, Document, Record, Refused, Table, anyone, field, on


class Order(Record):
    """An order with the new field `tax`."""

    name: str
    region: str
    note: str
    cents: int
    tax: int


class Retired(Refused):
    """A message that only the first version accepts."""


class Ledger(Document, version=2):
    """A ledger of taxed orders."""

    gate = anyone

    orders: Table[Order] = field.private(key="name")

    @on.upgrade(since=1, record=Order)
    def add_tax(self, ctx: Command, before: Before) -> Order:
        return Order(before.name, before.region, before.note, before.cents, before.cents // 5)

    @on.message
    def touch(self, ctx: Command) -> None:
        self.orders["order-1"].cents += 1

    @on.message
    def fill(self, ctx: Command, first: int, count: int) -> None:
        raise Retired()

    @on.message
    def report(self, ctx: Command) -> dict[str, int]:
        raise Retired()
