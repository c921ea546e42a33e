"""Finds the variables that a suspended flow must store: those that are read after a step, before they are assigned again.

This is a standard backward liveness analysis. The variables that are live at the head of a loop are known only after its body
has been analyzed, so the analysis iterates to a fixed point. That takes as many rounds as the loops are nested deep.

Invariant: the analysis may keep too many variables, but never too few.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator, Sequence, Set
from typing import Final, NamedTuple

from cluster.documents.sandbox.rewrite.flow_syntax import Choice, Refuse, Step
from cluster.documents.source import COMPREHENSIONS, FUNCTIONS, binding, children, defaults_of, own, walk

_Names = frozenset[str]
_NONE: Final[_Names] = frozenset()


def find_kept(body: Sequence[ast.stmt], parameters: Sequence[str], lists: Set[str], refuse: Refuse) -> None:
    """Fill `kept` and `unsure` for every step of a flow. `lists` names the document fields that hold lists of records."""
    bindings = list(_bindings(body))
    live = _LivenessAnalysis(frozenset(name for name, _ in bindings if name[:1] != "@") | frozenset(parameters))
    while live.changed:
        live.changed = False
        live.before(body, _NONE, _JumpTargets())
    _mark_unsure(body, frozenset(parameters))
    _refuse_unstorable(body, bindings, lists, refuse)


def _bindings(parts: Sequence[ast.AST]) -> Iterator[tuple[str, ast.AST]]:
    """Yield each variable that the flow itself binds, with the binding node."""
    for node in parts:
        if isinstance(node, Step):
            yield node.target, node
        elif name := binding(node):
            yield name, node
        if isinstance(node, COMPREHENSIONS):  # only `:=` binds a variable outside a comprehension
            yield from ((binding(each.target), each) for each in own(node) if isinstance(each, ast.NamedExpr))
        elif not isinstance(node, (ast.ClassDef, *FUNCTIONS)):
            yield from _bindings(children(node))


# The names that a statement reads and assigns


def _read(node: ast.AST) -> _Names:
    """Return the free variables that a statement or expression reads."""
    match node:
        case ast.Name(id=name, ctx=ast.Load() | ast.Del()):
            return frozenset((name,))
        case ast.AugAssign(target=ast.Name(id=name), value=value):
            return _read(value) | {name}
        case ast.Lambda() | ast.FunctionDef():
            parts = [*node.body] if isinstance(node, ast.FunctionDef) else [node.body]
            kept = {name for part in parts for each in walk(part) if isinstance(each, ast.Nonlocal) for name in each.names}
            inside = {name for name, _ in _bindings([node.args, *parts])}
            return (_all(parts) - inside) | kept | _all(defaults_of(node)) | _all(getattr(node, "decorator_list", []))
        case ast.ListComp() | ast.SetComp() | ast.DictComp() | ast.GeneratorExp():
            first = node.generators[0].iter  # evaluated in the enclosing scope
            inside = {name for generator in node.generators for name, _ in _bindings([generator.target])}
            return (_all([each for each in children(node) if each is not first]) - inside) | _read(first)
    return _all(children(node))


def _all(nodes: Sequence[ast.AST]) -> _Names:
    return _NONE.union(*map(_read, nodes))


def _targets(node: ast.AST) -> _Names:
    """Return the names that a simple statement always assigns if it completes normally."""
    match node:
        case ast.Assign(targets=targets) | ast.Delete(targets=targets):
            return frozenset(name for target in targets for name in _names_in(target))
        case ast.AnnAssign(target=target, value=ast.expr()) | ast.AugAssign(target=target):
            return frozenset(_names_in(target))
        case ast.Import(names=aliases) | ast.ImportFrom(names=aliases):
            return frozenset(map(binding, aliases))
        case ast.FunctionDef(name=name) | ast.ClassDef(name=name):
            return frozenset((name,))
    return _NONE


def _names_in(target: ast.expr) -> Iterator[str]:
    """Yield the variables in a target such as `first, *rest`, excluding those in a subscript such as `rows[key]`."""
    match target:
        case ast.Name(id=name):
            yield name
        case ast.Tuple(elts=parts) | ast.List(elts=parts):
            for part in parts:
                yield from _names_in(part)
        case ast.Starred(value=inner):
            yield from _names_in(inner)


class _JumpTargets(NamedTuple):
    """The live variables at the targets of jumps: after a `break`, after a `continue`, and at an exception handler."""

    broken: _Names = _NONE
    continued: _Names = _NONE
    raised: _Names = _NONE


class _LivenessAnalysis:
    """The liveness analysis of one flow.

    names: the flow's variables.
    changed: whether another round is needed.
    """

    def __init__(self, names: _Names) -> None:
        self.changed = True
        self._names = names
        self._heads: dict[int, _Names] = {}
        """The variables known so far to be live at the head of each loop."""

    def before(self, block: Sequence[ast.stmt], after: _Names, elsewhere: _JumpTargets) -> _Names:
        """Return the variables that are live before a block, given those that are live `after` it."""
        for each in reversed(block):
            after = self._before(each, after, elsewhere) | elsewhere.raised
        return after

    def _before(self, node: ast.stmt, after: _Names, elsewhere: _JumpTargets) -> _Names:
        match node:
            case Step():
                kept = ((after - {node.target}) | elsewhere.raised) & self._names
                node.kept = tuple(sorted(kept))
                return kept | _read(node.value)
            case Choice():
                for case in node.cases:
                    after |= self.before(case.body, after, elsewhere)
                return self._before(node.first, after, elsewhere)
            case ast.If():
                branches = self.before(node.body, after, elsewhere) | self.before(node.orelse, after, elsewhere)
                return _read(node.test) | branches
            case ast.While():
                return self._loop(node, _read(node.test), after, elsewhere)
            case ast.For():
                return self._loop(node, _NONE, after, elsewhere) | _read(node.iter)
            case ast.Try():
                return self._try(node, after, elsewhere)
            case ast.With():
                return _all(node.items) | self.before(node.body, after, elsewhere) | after
            case ast.Match():
                guards = [each.guard for each in node.cases if each.guard is not None]
                branches = _NONE.union(*(self.before(each.body, after, elsewhere) for each in node.cases))
                return after | _read(node.subject) | _all(guards) | branches | _all([each.pattern for each in node.cases])
            case ast.Break():
                return elsewhere.broken
            case ast.Continue():
                return elsewhere.continued
            case ast.Return() | ast.Raise():
                return _read(node)
        return (after - _targets(node)) | _read(node)

    def _loop(self, node: ast.While | ast.For, test: _Names, after: _Names, elsewhere: _JumpTargets) -> _Names:
        head = self._heads.get(id(node), _NONE)
        body = self.before(node.body, head, _JumpTargets(after, head, elsewhere.raised))
        body -= frozenset(_names_in(node.target)) if isinstance(node, ast.For) else _NONE
        found = head | test | body | self.before(node.orelse, after, elsewhere)
        if found != head:
            self._heads[id(node)] = found
            self.changed = True
        return found

    def _try(self, node: ast.Try, after: _Names, elsewhere: _JumpTargets) -> _Names:
        broken, continued, raised = elsewhere
        if node.finalbody:  # it runs on every exit path
            after, broken, continued, raised = (self.before(node.finalbody, each, elsewhere) for each in (after, *elsewhere))
        outer = _JumpTargets(broken, continued, raised)
        for handler in node.handlers:
            caught = self.before(handler.body, after, outer) - {handler.name or ""}
            raised |= caught | (_NONE if handler.type is None else _read(handler.type))
        return self.before(node.body, self.before(node.orelse, after, outer), _JumpTargets(broken, continued, raised))


# Definite assignment


def _mark_unsure(block: Sequence[ast.stmt], known: _Names | None) -> _Names | None:
    """Fill `unsure` for the steps in a block, given the variables `known` to be assigned before it.

    Returns the variables that are definitely assigned after the block, or None if it never completes normally.
    """
    for each in block:
        if known is None:
            return None
        known = _surely_set(each, known)
    return known


def _surely_set(node: ast.stmt, known: _Names) -> _Names | None:
    match node:
        case Step():
            node.unsure = tuple(name for name in node.kept if name not in known)
            return known | {node.target}
        case Choice():
            after = _surely_set(node.first, known)
            for case in node.cases:  # `first` may not have completed before it chose the branch
                after = _in_both(after, _mark_unsure(case.body, known))
            return after
        case ast.If():
            return _in_both(_mark_unsure(node.body, known), _mark_unsure(node.orelse, known))
        case ast.While() | ast.For():
            _mark_unsure(node.body, known | (frozenset(_names_in(node.target)) if isinstance(node, ast.For) else _NONE))
            _mark_unsure(node.orelse, known)
            return known
        case ast.Try():
            body = _mark_unsure(node.body, known)
            after = None if body is None else _mark_unsure(node.orelse, body)
            for handler in node.handlers:
                caught = _mark_unsure(handler.body, known | {handler.name or ""})
                after = _in_both(after, None if caught is None else caught - {handler.name or ""})
            _mark_unsure(node.finalbody, known)
            return after
        case ast.Return() | ast.Raise() | ast.Break() | ast.Continue():
            return None
        case ast.Delete():
            return known - _targets(node)
    return known | _targets(node)


def _in_both(one: _Names | None, other: _Names | None) -> _Names | None:
    return other if one is None else one if other is None else one & other


# Values that cannot be kept across an await

_EXCEPTION: Final = "an exception: keep its message or its attributes"


def _refuse_unstorable(
    body: Sequence[ast.stmt], bindings: Sequence[tuple[str, ast.AST]], lists: Set[str], refuse: Refuse
) -> None:
    """Reject steps that would keep a variable if every assignment to it gives a value that the state cannot hold."""
    held: dict[int, str] = {}
    steps: list[Step] = []
    for node in (each for part in body for each in own(part)):
        match node:
            case Step():
                steps.append(node)
            case ast.Assign(targets=[ast.Name() as target], value=value) if what := _unstorable(value, lists):
                held[id(target)] = what
            case ast.ExceptHandler():
                held[id(node)] = _EXCEPTION
            case ast.FunctionDef():
                held[id(node)] = "a function"
            case ast.alias():
                held[id(node)] = "imported in the flow: import it at the top of the module"

    found: dict[str, set[str]] = {}
    for name, at in bindings:
        found.setdefault(name, set()).add(held.get(id(at), ""))

    for step in steps:
        for name in step.kept:
            if "" not in found.get(name, {""}):
                what, _, instead = min(found[name]).partition(": ")
                shown = f"the rest of `{name}`" if " " in name else name
                refuse(
                    step,
                    f"{shown} cannot be kept across an await, because it is {what}",
                    instead or "create it again after the await",
                )


def _unstorable(value: ast.expr, lists: Set[str]) -> str:
    """Describe an expression's value if the state cannot hold it, or return "". List elements have no stable identity."""
    match value:
        case ast.Subscript(value=ast.Attribute(value=ast.Name(id="self"), attr=name), slice=key) if name in lists:
            return "" if isinstance(key, ast.Slice) else "an element of a list: keep its index, or use a Table"
        case ast.Call(func=ast.Name(id="@rest"), args=[ast.Attribute(value=ast.Name(id="self"), attr=name)]) if name in lists:
            return "elements of a list: iterate over their indexes, or use a Table"
        case ast.Call(func=ast.Name(id="@wait" | "@sent")):
            return "a pending ask, pause or message: await it first, await several with ctx.all, or start a concurrent flow"
        case ast.Lambda():
            return "a function"
        case ast.GeneratorExp():
            return "a generator: keep a list"
        case ast.Name(id=name) if name[0] == "@":  # an exception caught by an `except` block that awaits
            return _EXCEPTION
    return ""
