"""Tests which code a node compiles to learn whether a space admits guests."""

from __future__ import annotations

import ast
from unittest.mock import Mock

import pytest

from cluster.documents.deploy.bundle import Bundle
from cluster.node.guest_spaces import GuestSpaces


def examine(files: dict[str, bytes]) -> tuple[bool, int]:
    """Return whether a space with these files admits guests, and the number of compilations. Compiled code admits them."""
    space = Mock(served_codes=[b"hash"])
    metadata = Mock(current=Mock(spaces=(space,)), find_space=lambda name: space)
    programs = Mock(get=Mock(return_value=Mock(admits_guests=True)))
    bundle = Bundle("room", tuple(files.items())).encode()
    return GuestSpaces(metadata, programs, lambda code_hash: bundle).admits("room"), programs.get.call_count


@pytest.mark.parametrize(
    ("manifest", "admits"),
    [
        (b'{"guests": true}', True),
        (rb'{"\u0067uests": true}', True),
        ('{"guests": true}'.encode("utf-16"), True),
        (b'{"guests": false}', False),
        (b'{"state": {"guests": true}}', False),
    ],
)
def test_a_manifest_needs_no_compilation(manifest: bytes, admits: bool) -> None:
    assert examine({"room.json": manifest}) == (admits, 0)


@pytest.mark.parametrize("name", ["guests", "guests  # why\n", "guests \\\n", "gue\ufb06s", "\uff47uests"])
def test_unusual_spellings_are_found_in_python(name: str) -> None:
    source = f"class Room(Document, {name}=True): ...".encode()
    assert "guests=True" in ast.unparse(ast.parse(source))
    assert examine({"room.py": source}) == (True, 1)


def test_python_without_the_option_is_not_compiled() -> None:
    assert examine({"room.py": 'TITLE = "guests of the café"'.encode(), "static/page.js": b"guests = []"}) == (False, 0)
