"""Tests for the syntax trees of document source code."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest

import cluster.examples
from cluster.documents.source import children, parsed, utf8_source, walk

UNSEEN = (ast.expr_context, ast.operator, ast.unaryop, ast.boolop, ast.cmpop)


SOURCES = [*Path(cluster.examples.__file__).parent.glob("*.py"), *(Path(__file__).parent / "corpus").rglob("*.py")]


@pytest.mark.parametrize("path", sorted(SOURCES), ids=lambda path: path.stem)
def test_tree_nodes_match_pythons_except_for_operators_and_contexts(path: Path) -> None:
    """What a handler costs depends on which nodes are found, so all nodes of a cluster must find the same ones."""
    tree = parsed(path.read_bytes())
    assert walk(tree) == [node for node in ast.walk(tree) if not isinstance(node, UNSEEN)]
    for node in walk(tree):
        assert children(node) == [child for child in ast.iter_child_nodes(node) if not isinstance(child, UNSEEN)]


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        ("# coding: latin-1\n'é'".encode("latin-1"), "# coding: utf-8\n'é'".encode()),
        ("# coding: latin-1\n'é'".encode(), "# coding: latin-1\n'é'".encode()),
        ("'é'".encode("latin-1"), "'é'".encode("latin-1")),
        ("'é'".encode("utf-16"), "'é'".encode()),
        ("# coding: latin-1\n'e'".encode("utf-16"), b"# coding: latin-1\n'e'"),
    ],
)
def test_source_is_converted_only_if_it_declares_another_encoding(content: bytes, expected: bytes) -> None:
    assert utf8_source(content) == expected
