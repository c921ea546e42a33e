"""An article that counts its page views and likes.

Both counters are tallies, which clients increment without running a handler. Increments are coalesced before they are logged,
so one article can count a hundred thousand page views per second.
"""

from moot import Document, Principal, Tally, anyone, field, read


class Article(Document, on_missing="create"):
    """The counters of one article. The document is created on first access."""

    gate = anyone

    @read.policy
    def is_person(self, who: Principal) -> bool:
        return not who.agent.startswith("robot:")

    views: Tally = field.public(add=anyone)
    likes: Tally = field.public(add=is_person)

    @read.view
    def popular(self) -> bool:
        return self.likes >= 1_000 or self.views >= 100_000
