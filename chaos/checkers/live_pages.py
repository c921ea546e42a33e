"""Checks live queries: index pages and aggregates that clients watch.

The initial result reflects every write that was acknowledged earlier. After that, the number of a document that is not deleted
never decreases, and the document is absent only if it may sort after the end of the page. A page is therefore never partial or
stale. At the end of a run, every page matches the documents.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import msgspec

from chaos.checkers.aggregates import SEARCHED, SPACE, finds, in_order
from chaos.checkers.checker import WorkloadChecker
from chaos.checkers.violation import Violation
from cluster.documents.state.patches.patch import apply_patch
from cluster.errors import StorageDamaged
from cluster.foundation.session.operations import Delta, Kind

if TYPE_CHECKING:
    from chaos.sim.world import World


@dataclass(slots=True, eq=False)
class LiveQuery:
    """One client's live query, with the result that the client has received.

    The query watches either an aggregate or one page of an aggregate's index.

    client: the watching client.
    name: the name of the aggregate or index.
    pages: the requested page for each version of the query arguments.
    known: for each document, the highest exported number that this client has seen. Later results must not show a lower one.
    """

    client: str
    principal: str
    name: str
    pages: dict[int, dict[str, Any]]
    known: dict[str, int] = field(default_factory=dict)
    version: int = 0
    place: tuple[int, int] = (0, 0)
    view: Any = None

    @property
    def asked(self) -> dict[str, Any]:
        """The arguments of the page that the client currently sees."""
        return self.pages[self.version]


class LiveQueryChecker(WorkloadChecker):
    """A checker that verifies that watched aggregates and index pages are complete, never regress, and converge to the
    documents' state.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.open: list[LiveQuery] = []
        self.erased: set[str] = set()
        """The keys that the operator has begun to erase. The history has only the calls of clients."""

    def opened(self, page: LiveQuery) -> None:
        """Record a new watch. Its initial result must reflect all writes that are acknowledged by now."""
        for call in self.world.history.calls:
            if call.kind is Kind.SEND and call.name[0] == SPACE and call.ok:
                number = msgspec.json.decode(call.payload)["number"]
                page.known[call.name[1]] = max(page.known.get(call.name[1], 0), number)
        self.open.append(page)

    def shown(self, page: LiveQuery, delta: Delta) -> None:
        """Apply and check a delta that a client receives."""
        place = (delta.epoch, delta.index)
        if delta.reset:
            page.view = msgspec.json.decode(delta.body)
        elif (delta.from_epoch, delta.from_index) != page.place or place <= page.place:
            raise Violation(
                "live pages", f"{page.client} is at {page.place}, but received a patch from {delta.from_epoch} to {place}"
            )
        else:
            page.view = apply_patch(page.view, msgspec.json.decode(delta.body))
        page.place, page.version = place, delta.arguments
        self.world.marks["live_pages_reset" if delta.reset else "live_pages_patched"] += 1
        if page.name == "Scores":
            self._compare(page, page.view["value"]["numbers"], None)
            return
        rows, places = page.view["rows"], _places(page.view)
        if places != in_order(page.name, places, reverse=page.asked["reverse"]) or len(places) > page.asked["limit"]:
            raise Violation(
                "live pages", f"{page.client} has a live page with unordered, duplicate or too many documents: {places}"
            )
        if not all(finds(page.name, page.principal, row["value"]) for row in rows):
            raise Violation("live pages", f"{page.principal} has a live page with rows that its query excludes: {rows}")
        self._compare(page, {key: number for number, key in places}, places[-1] if page.view["next"] else None)

    def _compare(self, page: LiveQuery, numbers: dict[str, int], last: tuple[int, str] | None) -> None:
        """Check a page against the client's lower bounds.

        numbers: the number of each document on the page.
        last: the sort key of the last row, if more rows follow it.
        """
        highest: dict[str, int] = {}
        owners: dict[str, set[str]] = {}
        doubtful = set(self.erased)
        for call in self.world.history.calls:
            key = call.name[1]
            if call.name[0] != SPACE:
                continue
            if call.kind is Kind.SEND:
                highest[key] = max(highest.get(key, 0), msgspec.json.decode(call.payload)["number"])
            elif call.kind is Kind.CREATE:
                owners.setdefault(key, set()).add(self.world.principals[call.client])
            elif call.kind is Kind.DELETE:
                doubtful.add(key)
        for key, least in page.known.items():
            if key in doubtful or (page.name.endswith(".own") and owners.get(key) != {page.principal}):
                continue
            if key in numbers:
                wrong = numbers[key] < least
            elif self.world.aggregates.may_omit or page.name in SEARCHED:  # a later number may not match
                wrong = False
            elif last is None:
                wrong = True
            elif page.asked["reverse"]:
                wrong = (least, key) > last
            else:
                wrong = (highest[key], key) < last
            if wrong:
                raise Violation(
                    "live pages",
                    f"{page.client} has observed that {key} has at least {least}, but its page of {page.name} has {numbers}",
                )
        page.known.update({key: max(number, page.known.get(key, 0)) for key, number in numbers.items()})

    def documents(self) -> dict[str, Any]:
        """The views of the documents that contribute to the aggregate. Raises StorageDamaged."""
        views = [self.world.final_view(name, self.world.clients[0].name) for name in self.world.aggregates.names]
        return {view["name"]: view for view in views if view is not None and view["number"]}

    def behind(self) -> list[str]:
        """Pages that do not match the current state of the documents."""
        found = []
        try:
            documents = self.documents()
        except StorageDamaged:
            return []  # latent corruption that the node has not read yet
        for page in self.open:
            if page.view is None:
                found.append(f"{page.client} has received no page of {page.name}")
            elif page.name == "Scores":
                numbers = {key: view["number"] for key, view in documents.items()}
                if page.view["value"]["numbers"] != numbers:
                    found.append(f"{page.client} has the aggregate {page.view['value']['numbers']} instead of {numbers}")
            else:
                places = [(view["number"], key) for key, view in documents.items() if finds(page.name, page.principal, view)]
                places = in_order(page.name, places, reverse=page.pages[max(page.pages)]["reverse"])
                wanted = places[: page.pages[max(page.pages)]["limit"]], len(places) > page.pages[max(page.pages)]["limit"]
                shown = _places(page.view), bool(page.view["next"])
                if shown != wanted:
                    found.append(f"{page.client} has the rows {shown} of {page.name} instead of {wanted}")
            if page.view is not None and not page.view["complete"]:
                found.append(f"the page of {page.client} still reports documents of {page.name} without the newest code")
        return found


def _places(view: Any) -> list[tuple[int, str]]:
    return [(row["value"]["number"], row["document"]) for row in view["rows"]]
