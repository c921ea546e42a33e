"""Documents and requests for the tests of the HTTP gateway."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from tests.router.http_serving import TIMEOUT_S, Browser

NOTES = '''"""Notes."""
from html import escape
from cluster import (
    BadRequest, Command, Document, Principal, Record, Refused, Request, Response, anyone, field, on, read
)


class Full(Refused):
    """No more notes."""


class Note(Record):
    text: str
    stars: int = 0


class Notes(Document):
    """A few notes, for everybody of acme."""

    notes: list[Note] = field.public()

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.authority == "acme"

    @read.http("/")
    def page(self, who: Principal, request: Request) -> Response:
        return Response(f"<p>{escape(str(who))}</p>", media_type="text/html; charset=utf-8")

    @read.http("/echo/{number}/{word}")
    def echo(self, request: Request, number: int, word: str) -> str:
        return f"{number + 1}|{word}|{sorted(request.query.items())}|{sorted(request.headers.items())}|{request.path}"

    @read.http("/notes")
    def all(self) -> list[Note]:
        return list(self.notes)

    @read.http("/bug")
    def bug(self) -> str:
        return self.notes[99].text

    @read.http("/loop")
    def loop(self) -> str:
        n = 0
        while True:
            n += 1

    @read.http("/writes")
    def writes(self) -> str:
        self.notes.append(Note("written by a read"))
        return "written"

    @read.http("/bytes")
    def bytes_(self) -> Response:
        return Response(bytes([0, 255]), headers={"cache-control": "max-age=5", "etag": '"mine"'})

    @on.http("/notes")
    def add(self, ctx: Command, request: Request) -> int:
        if len(self.notes) >= 3:
            raise Full(len(self.notes))
        self.notes.append(request.json(Note))
        return len(self.notes)

    @on.http("/notes", method="DELETE")
    def clear(self, ctx: Command) -> None:
        self.notes.clear()

    @on.http("/raw")
    def raw(self, ctx: Command, request: Request) -> str:
        return f"{len(request.body)} {request.media_type} {ctx.sender}"

    @read.policy
    def nobody(self, who: Principal) -> bool:
        return False

    @on.http("/closed", allow=nobody)
    def closed(self, ctx: Command) -> None: ...

    @read.http("/closed", allow=nobody)
    def closed_page(self) -> str:
        return ""

    @on.http("/broken")
    def broken(self, ctx: Command) -> None:
        self.notes.append(Note("rolled back"))
        self.notes[99].text = ""
'''
FILES = (
    ("notes/__init__.py", NOTES.encode()),
    ("notes/static/page.css", b"p { color: red }"),
    ("notes/static/run.py", b"raise SystemExit"),
    ("notes/static/sub/a.b.json", b"{}"),
)
NOTE = json.dumps({"text": "hello"}).encode()
JSON = {"content-type": "application/json"}
WATCH = "/scores/one/-watch"


class Stream:
    """The events of one answer."""

    def __init__(self, reader: asyncio.StreamReader) -> None:
        self._reader = reader

    async def next(self) -> dict[str, Any]:
        """The next block: its fields, with `data` decoded."""
        found: dict[str, Any] = {}
        while True:
            line = (await asyncio.wait_for(self._reader.readline(), TIMEOUT_S)).decode()
            if not line:
                raise EOFError
            name, colon, value = line.strip().partition(": ")
            if colon:  # others are the sizes of chunks, and empty lines
                found[name] = json.loads(value) if name == "data" else value
            elif not line.strip() and found:
                return found


@asynccontextmanager
async def watching(browser: Browser, path: str = WATCH, **headers: str) -> AsyncIterator[Stream]:
    reader, writer = await asyncio.open_connection("127.0.0.1", browser.port)
    lines = {"host": f"127.0.0.1:{browser.port}", "moot-principal": browser.who, **headers}
    given = "".join(f"{name.replace('_', '-')}: {value}\r\n" for name, value in lines.items())
    writer.write(f"GET {path} HTTP/1.1\r\n{given}\r\n".encode())
    head = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), TIMEOUT_S)
    assert b" 200 " in head.splitlines()[0], head
    assert b"content-type: text/event-stream" in head
    try:
        yield Stream(reader)
    finally:
        writer.close()


def asked(number: int, **wanted: Any) -> dict[str, Any]:
    return {"operations": [{"id": number, "document": {"space": "text", "key": "a"}, **wanted}]}
