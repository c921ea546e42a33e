"""Runs the queries of libraries in the test kit of one release. As a program, it reads and prints JSON."""

import json
import sys
from pathlib import Path

from moot.simulate import load

import cluster
from tests.compatibility.behavior.generate_library import USERS, Library


def observe(library, folder):
    """The number of documents for each user, and for each query its keys and the token that follows the first key."""
    file = folder / f"{library.name}.py"
    file.write_text(library.source, encoding="utf-8")
    kind = load(f"{file}:Note")
    note = kind.simulate(**library.notes[0])
    for each in library.notes[1:]:
        note.beside(kind, **each)

    return {
        "documents": {who: note.aggregate("Own", by=who).documents for who in USERS},
        "keys": [[row["document"] for row in note.find(**query).rows] for query in library.queries],
        "tokens": [note.find(**query, limit=1).next for query in library.queries],
    }


if __name__ == "__main__":
    assert Path(cluster.__file__).parents[1] == Path(sys.argv[1]), "the code of the requested release must run"
    print(json.dumps([observe(Library(*values), Path.cwd()) for values in json.load(sys.stdin)]))
