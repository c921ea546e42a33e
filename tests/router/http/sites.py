"""A site that is served under its own host name."""

from __future__ import annotations

from cluster.documents.deploy.bundle import Bundle
from cluster.documents.http.hashed_names import may_have_hash
from cluster.documents.http.static_files import IMMUTABLE_FILE

SOURCE = """
from moot import Document, anyone, read

class Room(Document, page="static/index.html", on_missing="create"):
    gate = anyone

    @read.http("/score")
    def score(self) -> str:
        return "7"
"""
QUIZ = "quiz.example"
TEXT = b"All work and no play. " * 100


def site(name: str, *files: str, source: str = SOURCE) -> Bundle:
    static = {f"room/static/{file}": f"{name} {file}".encode() for file in ("index.html", "assets/app.js", *files)}
    large = {"room/static/large.txt": TEXT, "room/static/large.png": TEXT}
    immutable = {IMMUTABLE_FILE: "\n".join(filter(may_have_hash, static)).encode()}
    return Bundle("room", tuple(sorted({"room/__init__.py": source.encode(), **static, **large, **immutable}.items())))
