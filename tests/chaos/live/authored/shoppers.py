"""A chaos test of `shop`, in which documents are recreated, and created by messages."""

from cluster.chaos import Chaos, Run, World, WorldActor, eventually, invariant, rule, settled
from tests.chaos.live.authored.shop import Receipt, Till, Voucher


class Vouchers(Chaos[World]):
    given = ((Till, "t1", {}),)
    beside = (Receipt, Voucher)

    @rule
    async def shop(self, me: WorldActor) -> None:
        voucher = me.at(Voucher, me.random.choice(["v1", "v2"]))
        await (voucher.create() if me.random.random() < 0.5 else voucher.redeem())

    @invariant
    def a_receipt_implies_a_payment(self, world: World) -> None:
        assert sum(each.count for each in world.all(Receipt)) <= sum(each.total for each in world.all(Till))

    @settled
    def each_payment_has_a_receipt(self, world: World) -> None:
        assert sum(each.count for each in world.all(Receipt)) == sum(each.total for each in world.all(Till))

    @eventually
    def each_voucher_paid_once(self, world: World, run: Run) -> None:
        assert world.all(Till)["t1"].total == sum(call.applied for call in run.calls("redeem"))
