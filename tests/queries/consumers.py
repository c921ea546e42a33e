"""Clients that keep a copy of what the cluster sends them: a feed's consumer and a live query."""

from __future__ import annotations

import msgspec

from cluster.documents.state.patches.patch import apply_patch
from cluster.foundation.session.operations import Kind
from cluster.shard.reads import changes
from tests.queries.model import comparable
from tests.queries.notes import LISTER, USERS
from tests.queries.sites import SPACE


class Mirror:
    """A consumer that mirrors the full or the public feed, and resumes with its token.

    named: the keys that the feed has ever delivered, with or without a value.
    may_miss_purge: whether a note that will be purged was erased since the consumer last caught up.
    redeployed: whether a deployment has changed the aggregate. The public feed may notice that at any later time.
    """

    def __init__(self, site, *, public):
        self.public = public
        self.copy = {}
        self.named = set()
        self.may_miss_purge = False
        self.redeployed = False
        self._site = site
        self._after = ""
        self._more = False
        self._terms = site.terms

    def read_page(self):
        """Apply one page, or start over if the token is rejected. Return whether there is more to read."""
        who, token = USERS[0] if self.public else LISTER, msgspec.json.encode(self._after)
        reply = self._site.client.insist(Kind.QUERY, "", "Notes", token, space=SPACE, principal=who)
        if reply.failure is not None:
            assert reply.failure.reason == "HISTORY_TRIMMED", reply.failure
            may_forget = len(self.named) > changes.REMEMBERED_MAX  # only under the simulator's small bound
            may_miss_removal = self.public and (self.redeployed or may_forget or self._terms != self._site.terms)
            assert self.may_miss_purge or may_miss_removal, reply.failure
            self.copy, self._after = {}, ""
            return True

        page = msgspec.json.decode(reply.payload)
        for change in page["changes"]:
            self.named.add(change["document"])
            if change["value"] is None:
                self.copy.pop(change["document"], None)
            else:
                self.copy[change["document"]] = change["value"]
        self._after, self._more = page["after"], page["more"]
        return self._more

    def catch_up(self):
        """Read to the end of the feed. Return whether that continued from an earlier token."""
        terms, resumed = self._site.terms, True
        # A pass over the shards that began earlier does not return to those that it has visited.
        passes = 2 if self._more else 1
        for _ in range(1_000):
            resumed &= bool(self._after)
            passes -= not self.read_page()
            if not passes:
                self.may_miss_purge, self._terms = False, terms
                return resumed
        raise AssertionError("the feed does not end")


class LiveQuery:
    """A watch of a page or of the measures, on a stream of its own.

    patches: how many changes have arrived as patches.
    """

    def __init__(self, site, query):
        self.query = query
        self.patches = 0
        self._site = site
        self._open()

    def _open(self):
        query, self._view = self.query, None
        self._client = self._site.world.client(self._site.client.node.name)
        self._generation = self._client.node.generation
        self._id = self._client.submit(Kind.WATCH, "", query.name, query.page, credit=1 << 22, space=SPACE, principal=query.who)

    @property
    def _connected(self):
        return self._client.node.up and self._client.node.generation == self._generation

    def read(self):
        """Apply what has arrived, and return the result as `comparable`, or None before the first one."""
        if not self._connected:
            self._open()
        deltas, self._client.deltas = self._client.deltas, []
        for delta in deltas:
            if delta.failure is not None:
                assert delta.failure.retryable, delta.failure
                self._open()
                break
            body = msgspec.json.decode(delta.body)
            self._view = body if delta.reset else apply_patch(self._view, body)
            self.patches += not delta.reset
        return self._view and comparable(self._view)

    def close(self):
        if self._connected:
            operation = self._client.operation(Kind.UNWATCH, "", space=SPACE)
            operation.id = self._id
            self._client.submit_all(operation)
