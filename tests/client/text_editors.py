"""Editors that change one text concurrently."""

from __future__ import annotations

import json
import random
from pathlib import Path
from typing import Any

import cluster.examples
from cluster.client.local_text import LocalText, Splice, apply_splices
from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import Code, Invocation, Settings
from cluster.documents.state import apply_patch
from cluster.ids import DocumentId, Principal

TEXT = bundle.from_path(Path(cluster.examples.__file__).parent / "text.py").encode()
SOMEBODY = Principal("somebody", "acme")


class Server:
    """The text document of the examples, run as a shard does. It keeps the changes of every index."""

    def __init__(self, splices_retained_max: int) -> None:
        self.program = BundleLoader(Settings(splices_retained_max=splices_retained_max)).load(TEXT)
        self.instance = self.program.new(DocumentId("text", "one"))
        self.index = 0
        self.changes: list[Any] = []
        self.run("", {"content": "once upon a time"})

    def run(self, channel: str, arguments: dict[str, Any]) -> Any:
        payload = self.program.check(channel, json.dumps(arguments).encode())
        self.index += 1
        outcome = self.instance.run(Invocation(channel, payload, SOMEBODY, 0, bytes(32), self.index))
        self.changes.append(outcome.changes)
        return outcome

    @property
    def text(self) -> str:
        body: str = json.loads(self.instance.view(SOMEBODY))["body"]
        return body

    def patch_since(self, index: int) -> Any:
        patch = self.instance.patch_since([each for each in self.changes[index:] if each is not None], SOMEBODY)
        assert patch is not None
        return json.loads(patch)


class Author:
    """One author with a local text. The edit, its answer and the deltas in flight are delivered when the test says so."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.editing = LocalText(server.text, server.index)
        self.cursor_text = server.text
        self.seen = server.index
        self.view = {"body": server.text}
        self.outgoing: tuple[list[Splice], int] | None = None
        self.answer: tuple[bool, int] | None = None

    def types(self, choose: random.Random, letter: str) -> None:
        length = len(self.editing.text)
        at = choose.randint(0, length)
        delete = choose.choice([0, 0, 0, 1, 3]) if at < length else 0
        splice = (at, min(delete, length - at), letter * choose.randint(0, 3))
        self.editing.splice(*splice)
        self.cursor_text = apply_splices(self.cursor_text, [splice])

    def sends(self) -> None:
        if splices := self.editing.take():
            assert self.outgoing is None
            assert self.answer is None
            self.outgoing = (list(splices), self.editing.base)

    def reaches_the_server(self) -> None:
        if self.outgoing is None:
            return
        splices, base = self.outgoing
        self.outgoing = None
        patches = [{"at": at, "delete": delete, "insert": insert} for at, delete, insert in splices]
        outcome = self.server.run("edit", {"patches": patches, "base": base})
        assert outcome.code in (Code.OK, Code.REFUSED), outcome
        self.answer = (outcome.code is Code.OK, self.server.index)

    def is_answered(self) -> None:
        if self.answer is not None:
            done, index = self.answer
            self.answer = None
            moved = self.editing.answered(index) if done else self.editing.refused(index)
            self.cursor_text = apply_splices(self.cursor_text, moved)

    def catch_up(self, *, reset: bool) -> None:
        server = self.server
        if self.seen == server.index:
            return
        patch = None if reset else server.patch_since(self.seen)
        self.view = {"body": server.text} if patch is None else apply_patch(self.view, patch)
        assert self.view == {"body": server.text}
        splices = None if patch is None else [(each["at"], each["delete"], each["insert"]) for each in patch]
        self.seen = server.index
        self.cursor_text = apply_splices(self.cursor_text, self.editing.changed(server.index, server.text, splices))


def play(seed: int, authors_count: int, steps: int, retained: int, resets: bool) -> tuple[Server, list[Author]]:
    choose = random.Random(seed)
    server = Server(retained)
    authors = [Author(server) for _ in range(authors_count)]
    for _ in range(steps):
        who = choose.randrange(authors_count)
        author = authors[who]
        what = choose.randrange(8)
        if what < 3:
            author.types(choose, "abcdefgh"[who])
        elif what == 3:
            author.sends()
        elif what == 4:
            author.reaches_the_server()
        elif what == 5:
            author.is_answered()
        else:
            author.catch_up(reset=resets and choose.random() < 0.2)
        assert author.cursor_text == author.editing.text, "what is reported leads from the author's text to the author's text"
    for _ in range(10_000):
        if all(author.editing.settled and author.seen == server.index for author in authors):
            break
        for author in authors:
            author.sends()
            author.reaches_the_server()
            author.is_answered()
            author.catch_up(reset=False)
    return server, authors
