"""Tests that findings about TypeScript files use no Python syntax."""

from __future__ import annotations

import json
from typing import Any

import pytest

from cluster.documents.deploy.bundle import Bundle
from cluster.documents.deploy.checks.findings import Finding
from cluster.documents.deploy.checks.typescript_terms import spelt
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.deploy.version_check import check_successor
from cluster.documents.execution.program import DocumentProgram
from cluster.errors import InvalidBundle


@pytest.mark.parametrize(
    ("python", "typescript"),
    [
        ('write was="a" or was="b" if that was its name', 'write .was("a") or .was("b") if that was its name'),
        ("set it in upgrades-1", "name it in `before` of upgrade(1), and set it there"),
        ("it was list[str | None] | None and is Table[Bid]", "it was maybe(list(maybe(str))) and is table(Bid)"),
        ("it was dict[Principal, timedelta | None]", "it was dict(principal, maybe(duration))"),
        ("Literal['Text', 'a b'] | None has lost 'Text'", "maybe(literal('Text', 'a b')) has lost 'Text'"),
    ],
)
def test_advice_and_types_use_the_authors_language(python: str, typescript: str) -> None:
    assert str(spelt(Finding("note.ts", 3, "upgrade", "why", python), "")) == f"note.ts:3: upgrade: why; {typescript}"
    assert str(spelt(Finding("note.py", 3, "upgrade", "why", python), "")) == f"note.py:3: upgrade: why; {python}"


def built(program: str = "() => ({})", **members: Any) -> DocumentProgram:
    """What a build makes of note.ts: a program, a manifest, and the map that leads back."""
    manifest = {"document": "Tally", "module": "note.js", "gate": "anyone", **members}
    written = {"sources": ["../note.ts"], "mappings": "AAAA"}
    files = {"document.json": json.dumps(manifest), "document.json.map": json.dumps(written), "note.js": program}
    return BundleLoader().load(Bundle("document", tuple((path, text.encode()) for path, text in files.items())).encode())


def test_the_names_of_the_author_stay_in_findings_about_versions() -> None:
    records = {"Table": {"seats": "int"}}
    old = built(records=records, fields={"Text": {"type": "Table[Table]"}}, messages={"Blob": {}})
    new = built(version=2, fields={"Text": {"type": "Decimal", "default": "0"}})
    with pytest.raises(InvalidBundle) as refused:
        check_successor([old], new, clients=old)
    assert "message Blob was removed" in refused.value.message
    assert "field Text: the type changed from table(Table) to decimal;" in refused.value.message


def test_the_names_of_the_author_stay_in_findings_about_a_manifest() -> None:
    with pytest.raises(InvalidBundle, match=r"^note.ts:1: manifest: fields.Text: field Text has no default.* a .default()"):
        built(fields={"Text": {"type": "int"}})


def test_engine_error_messages_are_left_unchanged() -> None:
    with pytest.raises(InvalidBundle, match=r"^note.js:1: module: .*Text\[0\]"):
        built("(() => { throw new Error('no Text[0]'); })()")
