"""A shop of three small services: an order reserves stock, and then appears on its customer's page.

Deploy each class as its own space: `shop.py:Order` as `orders`, `shop.py:Stock` as `stock`, and `shop.py:Page` as `pages`.
"""

from moot import Command, Document, Maybe, Principal, Refused, anyone, field, on, read


class SoldOut(Refused):
    """There is not enough stock."""


@read.policy
def is_order(self: Document, who: Principal) -> bool:
    return who.authority == "moot" and who.agent.startswith("document:orders/")


class Stock(Document, space="stock"):
    """The remaining stock of one product. Its key is the product's name."""

    gate = anyone

    left: int = field.public()

    @on.construct
    def open(self, ctx: Command, left: int) -> None:
        self.left = left

    @on.message(allow=is_order)
    def take(self, ctx: Command, count: int) -> None:
        if not 0 < count <= self.left:
            raise SoldOut()
        self.left -= count


class Page(Document, space="pages", on_missing="create"):
    """The status of one customer's orders. Its key is the customer's principal."""

    gate = anyone

    customer: str = field.private()

    @read.policy
    def is_customer(self, who: Principal) -> bool:
        return who == self.customer

    orders: dict[str, str] = field.visible(is_customer)

    @on.construct
    def open(self, ctx: Command) -> None:
        self.customer = ctx.key

    @on.message(allow=is_order)
    def show(self, ctx: Command, order: str, status: str) -> None:
        self.orders[order] = status


class Order(Document, space="orders"):
    """One order. The customer chooses its key, so that a retry cannot create a duplicate."""

    gate = anyone

    customer: Principal = field.private()
    status: str = field.public("placed")

    @on.construct
    def place(self, ctx: Command, product: str, count: int) -> None:
        self.customer = ctx.sender
        ctx.send(Stock.take, product, count, then=self.taken)

    @on.answer
    def taken(self, ctx: Command, done: Maybe[None]) -> None:
        self.status = "confirmed" if done.present else "sold out"
        ctx.send(Page.show, self.customer, ctx.key, self.status, on_missing="create")
