"""The document types with a large table. They differ in what a viewer sees."""

from cluster import Command, Document, Principal, Record, Table, anyone, field, on, read


class Order(Record):
    """A row of about 100 bytes."""

    name: str
    region: str
    note: str
    cents: int


def add_orders(orders: Table[Order], first: int, count: int) -> None:
    """Add orders with consecutive numbers."""
    for n in range(first, first + count):
        orders.put(Order(f"order-{n}", f"region-{n % 20}", f"two boxes for customer {n}, second floor", n % 9973))


def sum_by_region(orders: Table[Order]) -> dict[str, int]:
    """Return the total of each region."""
    totals: dict[str, int] = {}
    for order in orders:
        totals[order.region] = totals.get(order.region, 0) + order.cents
    return totals


class Ledger(Document, version=1):
    """A ledger that shows nothing."""

    gate = anyone

    orders: Table[Order] = field.private(key="name")

    @on.message
    def fill(self, ctx: Command, first: int, count: int) -> None:
        add_orders(self.orders, first, count)

    @on.message
    def touch(self, ctx: Command) -> None:
        self.orders["order-1"].cents += 1

    @on.message
    def report(self, ctx: Command) -> dict[str, int]:
        return sum_by_region(self.orders)


class SummedLedger(Ledger, version=1):
    """A ledger with a view that reads every row."""

    @read.view
    def totals(self) -> dict[str, int]:
        return sum_by_region(self.orders)


class BulkLedger(Ledger, version=1):
    """A ledger that takes many rows in one message."""

    @on.message
    def replace(self, ctx: Command, orders: list[Order]) -> None:
        for order in orders:
            self.orders.put(order)


class PublicLedger(Document):
    """A ledger that shows every row."""

    gate = anyone

    orders: Table[Order] = field.public(key="name")

    @on.message
    def fill(self, ctx: Command, first: int, count: int) -> None:
        add_orders(self.orders, first, count)

    @on.message
    def reprice(self, ctx: Command) -> None:
        for order in self.orders:
            order.cents += 1


class FilteredLedger(Document):
    """A ledger that shows each viewer one row in a hundred."""

    gate = anyone

    @read.policy
    def may_see(self, order: Order, who: Principal) -> bool:
        return order.cents % 100 == len(who.agent)

    orders: Table[Order] = field.visible(may_see, key="name")

    @on.message
    def fill(self, ctx: Command, first: int, count: int) -> None:
        add_orders(self.orders, first, count)
