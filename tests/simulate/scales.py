"""A document that exports what it weighs, in two versions, and one that shows it."""

from __future__ import annotations

from cluster import Command, Document, Principal, anyone, field, link, on, read


class Scales(Document, version=1):
    gate = anyone
    grams: int = field.public(0)
    shown: bool = field.public(True)

    @on.message
    def put(self, ctx: Command, grams: int, shown: bool = True) -> None:
        self.grams, self.shown = grams, shown

    @on.delete
    def throw_away(self, ctx: Command) -> bool:
        return True

    @read.policy
    def is_shown(self, who: Principal) -> bool:
        return self.shown

    @read.export(to=is_shown)
    def weight(self) -> int:
        if self.grams < 0:
            raise ValueError("it is broken")
        return self.grams


class Lettered(Scales, version=2):
    """The next version of the scales, which says it in words."""

    @read.export(to=anyone)
    def weight(self) -> str:  # type: ignore[override]
        return f"{self.grams} grams"


class Display(Document, version=1):
    gate = anyone
    weight = link(Scales.weight, key=lambda self: "document")

    @read.view
    def grams(self) -> int | None:
        return self.weight.value

    @read.view
    def at(self) -> str:
        return str(self.weight.position)
