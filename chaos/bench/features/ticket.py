"""The document type of `moot bench features`: a ticket in an issue tracker."""

from datetime import timedelta

from cluster import Aggregate, Blob, Command, Document, Maybe, Record, Request, anyone, field, measure, on, read


class Comment(Record):
    """A comment on a ticket."""

    author: str
    text: str
    votes: int


class Content(Record):
    """What an edit replaces."""

    title: str
    body: str
    priority: int
    comments: list[Comment]


class Page(Record):
    """A ticket, as HTTP returns it."""

    revision: int
    title: str
    body: str
    comments: list[Comment]


class Forwarding(Record):
    """A note for another ticket."""

    to: str
    text: str


class Summary(Record):
    """A ticket's row in the indexes."""

    title: str
    body: str
    priority: int
    revision: int


class Ticket(Document, version=1):
    """A ticket. Like a key's version in etcd, its revision starts at 1 and counts its changes."""

    gate = anyone

    revision: int = field.public(0)
    title: str = field.public("")
    body: str = field.public("")
    priority: int = field.public(0)
    comments: list[Comment] = field.public()
    note: str = field.public("")
    attachment: Blob | None = field.public(None)

    @on.construct
    def begin(self, ctx: Command, title: str, body: str, priority: int, comments: list[Comment]) -> None:
        self._replace(title, body, priority, comments)

    @on.message
    def edit(self, ctx: Command, title: str, body: str, priority: int, comments: list[Comment]) -> None:
        self._replace(title, body, priority, comments)

    @on.message
    def forward(self, ctx: Command, to: str, text: str) -> None:
        ctx.send(Ticket.annotate, to, text)

    @on.message
    def annotate(self, ctx: Command, text: str) -> None:
        self.note = text
        self.revision += 1

    @on.message
    def review(self, ctx: Command, text: str) -> None:
        ctx.ask(ctx.sender, text, then=self.reviewed, within=timedelta(hours=1))

    @on.answer
    def reviewed(self, ctx: Command, verdict: Maybe[str]) -> None:
        self.note = verdict.get("")
        self.revision += 1

    @on.message
    def attach(self, ctx: Command, file: Blob) -> None:
        self.attachment = file
        self.revision += 1

    @on.http("/edit")
    def post_edit(self, ctx: Command, request: Request) -> None:
        content = request.json(Content)
        self._replace(content.title, content.body, content.priority, content.comments)

    @on.http("/forward")
    def post_forward(self, ctx: Command, request: Request) -> None:
        forwarding = request.json(Forwarding)
        ctx.send(Ticket.annotate, forwarding.to, forwarding.text)

    @read.http("/page")
    def page(self) -> Page:
        return Page(self.revision, self.title, self.body, self.comments)

    @read.export
    def summary(self) -> Summary:
        return Summary(self.title, self.body, self.priority, self.revision)

    def _replace(self, title: str, body: str, priority: int, comments: list[Comment]) -> None:
        self.title = title
        self.body = body
        self.priority = priority
        self.comments = comments
        self.revision += 1


class Board(Aggregate, source=Ticket.summary):
    """All tickets of a space."""

    gate = anyone

    revisions = measure.sum("revision")
    queue = measure.index("priority")
    search = measure.index("title", words="body")
