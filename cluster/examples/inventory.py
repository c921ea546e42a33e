"""An inventory with escrow. A transferred item stays in escrow until the recipient accepts it, and is returned if the transfer
fails.

Deploy it with `moot space deploy inventories inventory.py`. The key of each inventory is its owner's name.
"""

from moot import Command, Document, Maybe, Principal, Refused, anyone, field, on, read

ROOM = 20


class Full(Refused):
    """The inventory is full."""


class NotHere(Refused):
    """This item is not in the inventory."""


class Inventory(Document, space="inventories"):
    """The items that one person owns, and those in transit to other inventories."""

    gate = anyone

    owner: Principal = field.public()
    things: list[str] = field.public()
    escrow: dict[str, str] = field.public()

    @on.construct
    def open(self, ctx: Command, things: list[str] | None = None) -> None:
        self.owner, self.things = ctx.sender, things or []

    @read.policy
    def is_owner(self, who: Principal) -> bool:
        return who == self.owner

    @read.policy
    def is_inventory(self, who: Principal) -> bool:
        return who.authority == "moot" and who.agent.startswith("document:inventories/")

    @on.message(allow=is_owner)
    def give(self, ctx: Command, thing: str, to: str) -> None:
        if thing not in self.things:
            raise NotHere()
        self.things.remove(thing)
        self.escrow[ctx.send(Inventory.take, to, thing, then=self.taken)] = thing

    @on.message(allow=is_inventory)
    def take(self, ctx: Command, thing: str) -> None:
        if len(self.things) + len(self.escrow) >= ROOM:
            raise Full()
        self.things.append(thing)

    @on.answer
    def taken(self, ctx: Command, done: Maybe[None]) -> None:
        thing = self.escrow.pop(ctx.cause)
        if not done.present:
            self.things.append(thing)
