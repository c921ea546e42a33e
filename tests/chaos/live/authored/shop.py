"""Vouchers that delete themselves as they pay a till, which creates their receipts by message."""

from moot import Command, Document, anyone, field, on


class Receipt(Document, space="receipts"):
    gate = anyone

    count: int = field.public(0)

    @on.message
    def note(self, ctx: Command) -> None:
        self.count += 1


class Till(Document, space="tills"):
    gate = anyone

    total: int = field.public(0)

    @on.message
    def pay(self, ctx: Command, voucher: str) -> None:
        self.total += 1
        ctx.send(Receipt.note, voucher, on_missing="create")


class Voucher(Document, space="vouchers"):
    gate = anyone

    @on.message
    def redeem(self, ctx: Command) -> None:
        ctx.send(Till.pay, "t1", ctx.key)
        ctx.delete()
