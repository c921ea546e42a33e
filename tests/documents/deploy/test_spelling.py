"""Findings about a file in TypeScript have no Python in them."""

from __future__ import annotations

import pytest

from cluster.documents.deploy.findings import Finding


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
def test_advice_and_types_are_spelt_as_the_author_does(python: str, typescript: str) -> None:
    assert str(Finding("note.ts", 3, "upgrade", "why", python)) == f"note.ts:3: upgrade: why; {typescript}"
    assert str(Finding("note.py", 3, "upgrade", "why", python)) == f"note.py:3: upgrade: why; {python}"
