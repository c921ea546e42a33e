"""Makes instrumented code check the operands of type expressions (see sandbox/type_expressions.py).

    def f(x: Optional[A]):        def f(x: @subscripted(Optional)[A]):
        return x | 2                  return @union(x, 2)

The check slows down a subscript. Unless that is evidently a type, only bundles that can obtain a generic form have it.
"""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator
from typing import Final

from cluster.documents.portable.inserted_code import call
from cluster.documents.sandbox.rewrite.conditions import outside_annotations

_GENERIC_FORMS: Final = frozenset(
    {"Callable", "ClassVar", "Collection", "Container", "DefaultDict", "Deque", "Dict", "Final", "FrozenSet", "Generator"}
    | {"Hashable", "ItemsView", "Iterable", "Iterator", "KeysView", "List", "Mapping", "MutableMapping", "MutableSequence"}
    | {"MutableSet", "Optional", "OrderedDict", "Reversible", "Sequence", "Set", "Sized", "Tuple", "Type", "ValuesView"}
)
"""The members of `typing` that take types as arguments, and do not check them by themselves."""
_SOURCES: Final = _GENERIC_FORMS | {"TypeVar", "attrgetter", "fields"}
"""The names through which code obtains such a member, or an alias that still takes arguments."""


def reaches_generic_forms(trees: Iterable[ast.Module]) -> bool:
    """Return whether code that imports `typing` may hold a type expression that takes arguments outside of annotations."""
    return any(not _SOURCES.isdisjoint(_names_in(tree)) for tree in trees)


def _names_in(tree: ast.Module) -> Iterator[str]:
    for node in outside_annotations(tree):
        match node:
            case ast.Name(id=name) | ast.Attribute(attr=name) | ast.alias(name=name, asname=str()):
                yield name
            case ast.MatchClass():
                yield from node.kwd_attrs


def checked_type(node: ast.expr) -> ast.expr:
    """Rewrite the subscripts and unions that make up a type expression."""
    match node:
        case ast.Subscript():
            node.value = call("subscripted", checked_type(node.value))
            node.slice = checked_type(node.slice)
        case ast.BinOp(op=ast.BitOr()):
            return ast.copy_location(call("union", checked_type(node.left), checked_type(node.right)), node)
        case ast.Tuple() | ast.List():
            node.elts = list(map(checked_type, node.elts))
    return node
