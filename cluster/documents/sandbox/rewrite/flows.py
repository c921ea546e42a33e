"""Compiles a document's `async def` into a function that can resume at each `await`, so that a suspended flow is plain data.

    async def buy(self, ctx):             def buy@(self, ctx, @at, @flow):
        for seat in self.wanted:              if not @at: for seat = @rest(self.wanted)
            receipt = await ctx.ask(...)      while @at or for seat:
            self.paid[seat] = receipt             if not @at: seat = @next(for seat)
                                                  if @at:
                                                      @at = 0
                                                      for seat, seat = @restored(@flow)
                                                  elif @begin(@flow, ctx.ask(..., then=self.<buy.receipt>)):
                                                      return @suspend(@flow, "receipt", @locals())
                                                  receipt = @received(@flow)
                                                  self.paid[seat] = receipt

The author's `if`, `while` and `try` statements are preserved. To resume at an await, the function passes through them and skips
all other statements, so tracebacks, breakpoints and the step budget work as in any handler. Like a coroutine function, `buy`
itself only returns a description of the call.

Each ask, pause or message gets a handler named after its step, so the rules for pending handlers also apply to flows.
handlers/flows.py has the runtime that the rewritten functions call. This pass runs before instrument.py.
"""

from __future__ import annotations

import ast
import copy
from collections.abc import Iterable, Iterator, Sequence, Set
from typing import Any, Final, NamedTuple

from cluster.documents.portable.inserted_code import arguments, assign, call, load, place_below, store
from cluster.documents.sandbox.rewrite.flow_syntax import Choice, FlowSyntax, Refuse, Site, Step
from cluster.documents.sandbox.rewrite.flow_variables import find_kept
from cluster.documents.sandbox.rewrite.instrument import yields
from cluster.documents.source import bases_in, children, classes_in, own_body, parameters_of, walk

AGAIN: Final = " again"
"""The name suffix of the handler that retries a segment of a flow."""
MACHINE: Final = "@"
"""The name suffix of the resumable function."""


class FlowFinding(NamedTuple):
    """A diagnostic that explains why a flow cannot be deployed."""

    line: int
    code: str
    reason: str
    replacement: str


# The form of the source that the other checks analyze


class _AsyncStripper(ast.NodeTransformer):
    """A transformer that removes `async` and `await`, so that the checks for handlers also apply to flows."""

    def visit_AsyncFunctionDef(self, node: ast.AsyncFunctionDef) -> ast.AST:
        self.generic_visit(node)
        fields = {name: getattr(node, name) for name in node._fields}
        return ast.copy_location(ast.FunctionDef(**fields), node)

    def visit_Await(self, node: ast.Await) -> ast.AST:
        self.generic_visit(node)
        return node.value


def plain(tree: ast.Module) -> ast.Module:
    """Remove `async` and `await` from a module in place, and return it."""
    changed: ast.Module = _AsyncStripper().visit(tree)
    return changed


def flows_in(trees: Iterable[ast.Module]) -> frozenset[str]:
    """Return the names of all flows in these modules, except names that a regular method also has."""
    methods = [part for each in classes_in(trees) for part in each.body]
    waiting = {part.name for part in methods if isinstance(part, ast.AsyncFunctionDef)}
    return frozenset(waiting - {part.name for part in methods if isinstance(part, ast.FunctionDef)})


def records_in(trees: Iterable[ast.Module]) -> frozenset[str]:
    """Return the names of the Record classes that these modules define."""
    bases = bases_in(trees)
    found = {"Record"}
    while new := {name for name, above in bases.items() if above & found} - found:
        found |= new
    return frozenset(found)


def lower(tree: ast.Module, flows: Set[str], documents: Set[str], records: Set[str] = frozenset[str]()) -> list[FlowFinding]:
    """Rewrite the flows of a module in place, and return the reasons why any of them cannot be deployed.

    flows, records: see `flows_in` and `records_in`.
    documents: the names of the document classes and their base classes.
    """
    findings: list[FlowFinding] = []

    def refuse(node: ast.AST, reason: str, replacement: str) -> None:
        findings.append(FlowFinding(getattr(node, "lineno", 1), "flow", reason, replacement))

    for part in tree.body:
        if isinstance(part, ast.ClassDef) and part.name in documents:
            own_flows = flows | {each.name for each in part.body if isinstance(each, ast.AsyncFunctionDef)}
            lists = frozenset(_lists_in(part, records))
            body: list[ast.stmt] = []
            for each in part.body:
                if isinstance(each, ast.AsyncFunctionDef):
                    body += _Flow(each, own_flows, lists, refuse).lower()
                else:
                    _refuse_lost(each, own_flows, refuse)
                    body.append(each)
            part.body = body
    for node in walk(tree):
        if isinstance(node, ast.AsyncFunctionDef):
            refuse(node, "only the methods of a document can be async", "make it a method of the class")
    return findings


def _lists_in(document: ast.ClassDef, records: Set[str]) -> Iterator[str]:
    """Yield the fields of a class that are lists of mutable values."""
    for part in document.body:
        match part:
            case ast.AnnAssign(ast.Name(name), ast.Subscript(ast.Name("list"), ast.Name(item))) if item in records:
                yield name
            case ast.AnnAssign(ast.Name(name), ast.Subscript(ast.Name("list"), ast.Subscript(ast.Name("list" | "dict")))):
                yield name


def _refuse_lost(method: ast.stmt, flows: Set[str], refuse: Refuse) -> None:
    """Reject a handler that calls a flow without starting it, because the call would have no effect."""
    for node in walk(method):
        match node:
            case ast.Expr(value=ast.Call(func=ast.Attribute(value=ast.Name(id="self"), attr=name))) if name in flows:
                refuse(
                    node, f"{name} is a flow, which does nothing until it is started", f"write `ctx.start(self.{name}, ...)`"
                )


class _Flow:
    """The compiler for one flow, which turns its `async def` into regular methods."""

    def __init__(self, function: ast.AsyncFunctionDef, flows: Set[str], lists: Set[str], refuse: Refuse) -> None:
        self._function = function
        self._flows = flows
        self._lists = lists
        self._refuse = refuse

    def _is_possible(self) -> bool:
        function = self._function
        name = self._function.name
        refuse = self._refuse
        if len([*function.args.posonlyargs, *function.args.args]) < 2:
            refuse(function, "a flow must take (self, ctx: Command, ...)", "add the parameter")
            return False

        if function.decorator_list:
            reason = f"{name} is a flow, so it cannot be a handler or have a decorator"
            refuse(function, reason, f"start it in a handler: `ctx.start(self.{name}, ...)`")
        if any(yields(function)):
            refuse(function, f"{name} is a flow, so it cannot use yield", "return a list")

        for node in own_body(function):
            match node:
                case ast.Attribute(value=ast.Call(func=ast.Name(id="super")), attr=attribute) if attribute in self._flows:
                    refuse(
                        node,
                        f"the base class's flow {attribute} would resume as this class's {attribute}",
                        "rename one of them",
                    )
        return True

    def lower(self) -> list[ast.stmt]:
        """Return the functions that replace the flow in its class."""
        if not self._is_possible():
            return []

        function = self._function
        name = self._function.name
        owner, ctx, *given = [each.arg for each in parameters_of(function)]
        syntax = FlowSyntax(function, self._flows, self._refuse)
        documented = ast.get_docstring(function, clean=False) is not None
        syntax.rewrite(function.body[documented:])
        find_kept(syntax.body, given, self._lists, self._refuse)

        steps = tuple([(each.number, each.name, each.lineno, each.text, each.named, each.kept) for each in syntax.steps])
        types = tuple([(each.arg, ast.unparse(each.annotation)) for each in parameters_of(function)[2:] if each.annotation])
        table: Any = (steps, types)
        taken = arguments(owner, ctx, "@at", "@flow", *given)
        taken.defaults = [ast.Constant(None) for _ in given]
        body = _ResumeRewriter(syntax.body).block(syntax.body) or [ast.Pass()]
        machine = ast.FunctionDef(f"{name}{MACHINE}", taken, body, [call("steps", ast.Constant(table))], None)

        by_name = ast.Dict([ast.Constant(each) for each in given], [load(each) for each in given])
        start = ast.Return(call("call", load(ctx), ast.Constant(name), by_name))
        public = ast.FunctionDef(name, function.args, [*function.body[:documented], start], [], function.returns)
        again = ast.Return(call("again", load("self"), load("ctx")))
        retry = ast.FunctionDef(f"{name}{AGAIN}", arguments("self", "ctx"), [again], [load("@handles")], None)

        found: list[ast.stmt] = [public, machine, retry, *map(_handler, syntax.sites)]
        for each in found:
            place_below(each, function.lineno, function.col_offset)
        return found


def _handler(site: Site) -> ast.stmt:
    """Return the handler that resumes a flow at one of its steps."""
    names = ("self", "ctx") if site.kind == "pause" else ("self", "ctx", "value")
    taken = arguments(*names)
    decorator: ast.expr = load("@handles")
    if site.said is not None and site.kind == "ask":  # a string annotation, because it may name a class that is defined later
        taken.args[-1].annotation = ast.Constant(ast.unparse(site.said))
    elif site.said is not None:
        decorator = call("hears", ast.Lambda(arguments(), copy.deepcopy(site.said)))
    resume = ast.Return(call("resume", *map(load, names)))
    return ast.copy_location(ast.FunctionDef(site.name, taken, [resume], [decorator], None), site.at)


# The resumable function


def _fresh() -> ast.expr:
    """Return the condition that the function is running normally, rather than skipping to an await."""
    return ast.UnaryOp(ast.Not(), load("@at"))


def _either(*tests: ast.expr) -> ast.expr:
    return ast.BoolOp(ast.Or(), list(tests))


class _ResumeRewriter:
    """A pass that rewrites a flow's body so that execution can skip directly to any suspension point (await).

    The generated variable `@at` holds the number of the target suspension point, and is reset to 0 once execution reaches that
    point.
    """

    def __init__(self, body: Sequence[ast.stmt]) -> None:
        self._inside: dict[int, frozenset[int]] = {}
        for each in body:
            self._note(each)

    def _note(self, node: ast.AST) -> frozenset[int]:
        """Record the steps inside each statement."""
        found = frozenset[int]()
        if isinstance(node, Step):
            found = frozenset((node.number,))
        elif not isinstance(node, ast.expr):
            for child in children(node):
                found |= self._note(child)
        if found:
            self._inside[id(node)] = found
        return found

    def _steps(self, nodes: Iterable[ast.AST]) -> frozenset[int]:
        return frozenset[int]().union(*(self._inside.get(id(each), ()) for each in nodes))

    def _goes_into(self, steps: frozenset[int]) -> ast.expr:
        return ast.Compare(load("@at"), [ast.In()], [ast.Tuple([ast.Constant(each) for each in sorted(steps)], ast.Load())])

    def block(self, block: Sequence[ast.stmt], *, passing: bool = False) -> list[ast.stmt]:
        """Rewrite a block. `passing` is true if execution may also skip past it to a later step."""
        last = max((index for index, each in enumerate(block) if id(each) in self._inside), default=-1)
        found: list[ast.stmt] = []
        skipped: list[ast.stmt] = []
        for index, each in enumerate(block):
            may_pass = passing or index < last
            if id(each) not in self._inside:
                (skipped if may_pass else found).append(each)
                continue
            found += self._unless_passing(skipped)
            skipped = []
            parts = self._statement(each)
            if may_pass:
                parts = [ast.If(_either(_fresh(), self._goes_into(self._inside[id(each)])), parts, [])]
            found += parts
        return found + self._unless_passing(skipped)

    def _unless_passing(self, statements: list[ast.stmt]) -> list[ast.stmt]:
        return [ast.If(_fresh(), statements, [])] if statements else []

    def _statement(self, node: ast.stmt) -> list[ast.stmt]:
        match node:
            case Step():
                return _await(node)
            case Choice():
                first = self.block([node.first], passing=True)
                for each in node.cases:
                    each.test = self._test(each.test, each.body, [])
                    each.body = self.block(each.body)
                return [ast.copy_location(assign(node.variable, ast.Constant(0)), node), *first, *node.cases]
            case ast.If() | ast.While():
                node.test = self._test(node.test, node.body, node.orelse)
                node.body = self.block(node.body)
                node.orelse = self.block(node.orelse)
            case ast.Try():
                node.body = self.block(node.body, passing=bool(self._steps(node.orelse)))
                node.orelse = self.block(node.orelse)
                if node.finalbody:  # it must run when the block exits, but not when the flow suspends
                    waits = ast.Attribute(load("@flow"), "suspended", ast.Load())
                    node.finalbody = [ast.If(ast.UnaryOp(ast.Not(), waits), node.finalbody, [])]
        return [node]

    def _test(self, test: ast.expr, body: Sequence[ast.stmt], orelse: Sequence[ast.stmt]) -> ast.expr:
        """Extend a branch's condition so that the branch is also taken when skipping to a step inside it."""
        steps = self._steps(body)
        go = ast.BoolOp(ast.And(), [_fresh(), test])
        return _either(self._goes_into(steps), go) if steps else go


def _await(step: Step) -> list[ast.stmt]:
    """Return the code that suspends at a step, or resumes there with the result."""
    back: list[ast.stmt] = [assign("@at", ast.Constant(0))]
    if step.kept:
        names = ast.Tuple([store(each) for each in step.kept], ast.Store())
        back.append(ast.Assign([names], call("restored", load("@flow"))))
        back += [ast.If(call("unset", load(each)), [ast.Delete([ast.Name(each, ast.Del())])], []) for each in step.unsure]
    suspend = ast.Return(call("suspend", load("@flow"), ast.Constant(step.name), call("locals")))
    wait = ast.If(call("begin", load("@flow"), step.value), [suspend], [])
    found = [ast.If(load("@at"), back, [wait]), assign(step.target, call("received", load("@flow")))]
    return [ast.copy_location(each, step) for each in found]
