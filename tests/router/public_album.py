"""A bundle with public pages."""

from __future__ import annotations

from cluster.documents.deploy.bundle import Bundle

SOURCE = """
from cluster import Blob, Command, Document, anyone, field, on, read

class Album(Document, page="static/index.html"):
    gate = anyone
    cover: Blob = field.public()

    @on.construct
    def open(self, ctx: Command, cover: Blob) -> None:
        self.cover = cover

    @read.http("/feed")
    def feed(self) -> str:
        return "pictures"
"""
PAGE = b"<!doctype html><title>Album</title>"


def album(source: str = SOURCE) -> Bundle:
    files = {"album/__init__.py": source.encode(), "album/static/index.html": PAGE, "album/static/page.js": b"let album;"}
    return Bundle("album", tuple(sorted(files.items())))
