"""A secret ballot. Each user has one vote and may change it until the poll closes. Individual votes are never revealed."""

from moot import Command, Document, Principal, Refused, anyone, field, on, read


class Closed(Refused):
    """The poll is closed."""


class NoSuchOption(Refused):
    """The poll has no such option."""


class NotYours(Refused):
    """Only the creator of the poll may close it."""


class Poll(Document, version=1):
    """A poll with one question. Viewers see the number of voters while it is open, and the totals after it closes."""

    gate = anyone

    owner: Principal = field.public()
    question: str = field.public()
    options: list[str] = field.public()
    closed: bool = field.public(False)
    votes: dict[Principal, str] = field.private()

    @on.construct
    def open(self, ctx: Command, question: str, options: list[str]) -> None:
        if len(options) < 2 or len(options) != len(dict.fromkeys(options)):
            raise NoSuchOption("a poll needs at least two options, without duplicates")
        self.owner, self.question, self.options = ctx.sender, question, options

    @on.message
    def vote(self, ctx: Command, option: str) -> None:
        if self.closed:
            raise Closed()
        if option not in self.options:
            raise NoSuchOption(option)
        self.votes[ctx.sender] = option

    @on.message
    def close(self, ctx: Command) -> None:
        if ctx.sender != self.owner:
            raise NotYours()
        self.closed = True

    @read.view
    def voters(self) -> int:
        return len(self.votes)

    @read.view
    def result(self) -> dict[str, int]:
        """Votes for each option; empty while the poll is open."""
        if not self.closed:
            return {}
        counts = dict.fromkeys(self.options, 0)
        for option in self.votes.values():
            counts[option] += 1
        return counts

    @read.view
    def mine(self, who: Principal) -> str:
        """The option that this viewer voted for."""
        return self.votes.get(who, "")
