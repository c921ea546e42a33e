"""A client-side copy of an index page or an aggregate in the simulated cluster."""

from __future__ import annotations

from typing import Any

import msgspec

from cluster.documents.state.patches.patch import apply_patch
from cluster.foundation.session.operations import Kind
from tests.node.core.clients.feed_cluster import SCORE
from tests.node.core.world import Client, World


class Page:
    """A page that is watched from the moment it is created.

    resets: how many times it was sent in full.
    """

    def __init__(self, client: Client, query: str = "Scores.ranked", *, credit: int = 1 << 20, **page: Any) -> None:
        self.client, self.query, self.asked = client, query, page
        self.id = client.submit(Kind.WATCH, "", query, page, credit=credit, **SCORE)
        self.view: Any = None
        self.at = 0
        self.resets = 0
        self.granted = True
        self._seen = 0

    def look(self) -> Any:
        """Take what has arrived, and return the view."""
        for delta in self.client.deltas[self._seen :]:
            if delta.watch != self.id:
                continue
            assert delta.failure is None, delta.failure
            body = msgspec.json.decode(delta.body)
            if delta.reset:
                assert delta.epoch >= self.at
                self.view = body
                self.resets += 1
            else:
                assert delta.from_epoch == self.at < delta.epoch
                self.view = apply_patch(self.view, body)
            self.at = delta.epoch
            if self.granted:
                self.client.node.core.clients.streams.grant(self.client.number, self.id, delta.credit_bytes)
        self._seen = len(self.client.deltas)
        return self.view

    @property
    def keys(self) -> list[str]:
        """The documents of the page."""
        view = self.look()
        return [row["document"] for row in view["rows"]] if view else []

    def found(self) -> Any:
        """The same, asked for once."""
        page = msgspec.json.encode(self.asked) if "." in self.query else b""
        return self.client.result(Kind.QUERY, "", self.query, page, **SCORE)

    def end(self) -> None:
        """Watch no more."""
        operation = self.client.operation(Kind.UNWATCH, "", **SCORE)
        operation.id = self.id
        self.client.submit_all(operation)


def agree(world: World, *pages: Page) -> None:
    """Wait until pages have what `find` tells, while nothing changes."""
    for page in pages:
        found = page.found()
        world.run_until(lambda page=page, found=found: page.look() == found)
