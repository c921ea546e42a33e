"""Rewrites the body of an `async def` so that each await is a separate statement, a `Step`.

    while not (await ctx.ask(...)).present:      while True:
        self.log.append("again")                     @a1 = await ctx.ask(...)
                                                     if not not @a1.present: break
                                                     self.log.append("again")

Afterwards, steps are nested only in `if`, `while`, `try` and `Choice`, which flows.py can re-enter. Statements without an await
are unchanged. Each step has a name, which tells upgraded code where a flow is suspended. The name is the one that the author
gives (`step="paid"`), or else the variable that the step assigns, or else the function that it calls.

Invariant: Python's evaluation order is preserved. Code for which it cannot be preserved is rejected.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Callable, Iterator, Set
from typing import Final, NamedTuple

from cluster.documents.portable.inserted_code import assign, call, load
from cluster.documents.source import FUNCTIONS, binding, children, own

PAUSES: Final = {"sleep": "after", "until": "at"}
"""Maps each method that pauses a flow to the `ctx` method that sets the alarm."""
_GROUPS: Final = ("all", "first")
_STEP_NAME: Final = re.compile(r"[^\W\d][\w-]*\Z")
_OWN_LINE: Final = "move the await to a separate statement: `answer = await ...`"

Refuse = Callable[[ast.AST, str, str], None]
"""A callback that reports why a flow cannot be deployed. It takes the syntax node, the reason and a suggested fix."""


class Step(ast.stmt):
    """A syntax node for one suspension point of a flow: the statement `target = await value`.

    number: the number by which flows.py resumes the function here.
    name: the name that identifies the suspension point across code upgrades.
    named: whether the author chose the name.
    text: the source code of the awaited value.
    kept: the variables that are read later. Set by flow_variables.py.
    unsure: the kept variables that may be unbound. Set by flow_variables.py.
    """

    _fields = ("value",)
    value: ast.expr

    def __init__(self, number: int, name: str, target: str, value: ast.expr, *, named: bool) -> None:
        super().__init__(value=value)  # type: ignore[call-arg]
        self.number = number
        self.name = name
        self.target = target
        self.named = named
        self.text = ast.unparse(value)
        self.kept: tuple[str, ...] = ()
        self.unsure: tuple[str, ...] = ()


class Choice(ast.stmt):
    """A syntax node for a `match` or `try` statement whose branches contain awaits. The branches are moved after the statement.

    first: the original statement, which now only records which branch to run.
    variable: the variable that holds the branch's number, or 0.
    cases: the moved branches, each as `if variable == number`.
    """

    _fields = ("first", "cases")
    first: ast.stmt
    cases: list[ast.If]

    def __init__(self, variable: str, first: ast.stmt, cases: list[ast.If]) -> None:
        super().__init__(first=first, cases=cases)  # type: ignore[call-arg]
        self.variable = variable


class Site(NamedTuple):
    """A call that a flow can await. The compiler generates a handler for the call, which resumes the flow.

    name: the name of the handler.
    kind: "pause", "ask" or "send".
    said: the answer type of an ask, or the message of a send.
    """

    name: str
    kind: str
    said: ast.expr | None
    at: ast.Call


def _waits(node: ast.AST) -> bool:
    return any(isinstance(each, ast.Await) for each in own(node))


class FlowSyntax:
    """A pass that rewrites the body of one flow so that each await is a separate statement.

    flows: the names of all flows that `self` may have.
    body: the rewritten statements, once `rewrite` has run.
    steps, sites: the suspension points and the awaitable calls in the body.
    """

    def __init__(self, function: ast.AsyncFunctionDef, flows: Set[str], refuse: Refuse) -> None:
        self.steps: list[Step] = []
        self.sites: list[Site] = []
        self.body: list[ast.stmt] = []

        self._name = function.name
        self._flows = flows
        self._refuse = refuse
        self.owner, self.ctx = [each.arg for each in (*function.args.posonlyargs, *function.args.args)][:2]

        awaits = [each for part in function.body for each in own(part) if isinstance(each, ast.Await)]
        self.awaited = {each.id for wait in awaits for each in own(wait) if isinstance(each, ast.Name)} - {self.owner, self.ctx}
        """The variables whose values are awaited."""

        self._named: set[str] = set()
        """The step names that are in use."""
        self._said: dict[int, str] = {}
        """The step names that the author chose, by the id of the call."""
        for wait in awaits:
            if name := self.said_name(wait.value):
                if name in self._named:
                    self._refuse(wait, f"two steps are named {name}", "give them different names")
                self._named.add(name)

        self._temporaries = 0
        self._loops: list[str] = []

    def rewrite(self, block: list[ast.stmt]) -> None:
        """Fill `body`, modifying the given statements in place."""
        self.body = self._block(block)

    def _block(self, block: list[ast.stmt]) -> list[ast.stmt]:
        found: list[ast.stmt] = []
        for each in block:
            if _waits(each):
                found += [part if hasattr(part, "lineno") else ast.copy_location(part, each) for part in self._simpler(each)]
            else:
                found.append(_Calls(self).visit(each))
        return found

    def _simpler(self, node: ast.stmt) -> list[ast.stmt]:
        """Rewrite a statement that contains an await into equivalent, simpler statements."""
        match node:
            case ast.Expr(value=ast.Await() as wait):
                return [self._step(wait, "@got", "")]
            case ast.Assign(targets=[ast.Name(id=name)], value=ast.Await() as wait):
                return [self._step(wait, name, name)]
            case ast.AnnAssign(target=ast.Name(id=name), value=ast.Await() as wait):
                return [self._step(wait, name, name)]
            case ast.Expr() | ast.Assign() | ast.AnnAssign() | ast.Return():
                assert node.value is not None, "the await is in it"
                before, node.value = self._hoist_await(node.value, _set_by(node))
                return [*before, node]
            case ast.Assert():
                before, node.test = self._hoist_await(node.test, "")
                return [*before, node]
            case ast.Raise(exc=ast.expr() as raised):
                before, node.exc = self._hoist_await(raised, "")
                return [*before, node]
            case ast.If():
                before, node.test = self._hoist_await(node.test, "")
                node.body = self._block(node.body)
                node.orelse = self._block(node.orelse)
                return [*before, node]
            case ast.While():
                return [self._while(node)]
            case ast.For():
                return self._for(node)
            case ast.Try():
                return [self._try(node)]
            case ast.Match():
                return self._match(node)
            case ast.AugAssign():
                self._refuse(node, "another part of this statement is evaluated before the await", _OWN_LINE)
                return [node]

        kind = type(node).__name__.removeprefix("Async").lower()
        self._refuse(node, f"await is not allowed inside this {kind} statement", "await before it, and keep the result")
        return [node]

    def _hoist_await(self, value: ast.expr, label: str) -> tuple[list[ast.stmt], ast.expr]:
        """Hoist the await out of an expression, in which it must be evaluated first."""
        waits = [each for each in own(value) if isinstance(each, ast.Await)]
        if not waits:
            return [], value
        if len(waits) > 1 or _runs_first(value) is not waits[0]:
            reason = "the await must be the only one in this statement, and must be evaluated first"
            self._refuse(waits[-1], reason, _OWN_LINE)
            return [], value

        if isinstance(value, ast.NamedExpr) and value.value is waits[0]:
            label = label or value.target.id
        temporary = self._temporary("a")
        step = self._step(waits[0], temporary, label)
        return [step], _AwaitReplacer(waits[0], temporary).visit(value)

    def _temporary(self, kind: str) -> str:
        self._temporaries += 1
        return f"@{kind}{self._temporaries}"

    def _step(self, wait: ast.Await, target: str, label: str) -> Step:
        named = self.said_name(wait.value)
        label = label or _callee_name(wait.value)
        name = label
        count = 1
        while not named and name in self._named:
            count += 1
            name = f"{label}-{count}"
        name = named or name
        self._named.add(name)
        step = Step(len(self.steps) + 1, name, target, wait.value, named=bool(named))
        if any(isinstance(each, ast.Await) for each in own(wait.value)):
            self._refuse(wait, "another part of this statement is evaluated before the await", _OWN_LINE)
        step.value = _Calls(self, name).visit(wait.value)
        self.steps.append(step)
        return ast.copy_location(step, wait)

    def _while(self, node: ast.While) -> ast.stmt:
        if _waits(node.test):
            if node.orelse:
                self._refuse(
                    node, "a loop with an await in its condition cannot have an else clause", "write `while True:`, and break"
                )
            before, test = self._hoist_await(node.test, "")
            leave = ast.copy_location(ast.If(ast.UnaryOp(ast.Not(), test), [ast.Break()], []), node)
            node.test = ast.Constant(True)
            node.body = [*before, leave, *self._block(node.body)]
            return node
        node.body = self._block(node.body)
        node.orelse = self._block(node.orelse)
        return node

    def _for(self, node: ast.For) -> list[ast.stmt]:
        """Rewrite a `for` loop to iterate over a snapshot of its items. A variable holds the remaining items."""
        before, items = self._hoist_await(node.iter, "")
        if not _waits(ast.Module([*node.body, *node.orelse], [])):
            node.iter = items
            return [*before, _Calls(self).visit(node)]
        rest = f"for {ast.unparse(node.target)}"
        while rest in self._loops:  # nested loops with the same loop variable
            rest += "'"
        self._loops.append(rest)
        begin = ast.copy_location(assign(rest, call("rest", _Calls(self).visit(items))), node)
        take = ast.copy_location(ast.Assign([node.target], call("next", load(rest))), node)
        body = self._block(node.body)
        self._loops.pop()
        return [*before, begin, ast.copy_location(ast.While(load(rest), [take, *body], self._block(node.orelse)), node)]

    def _try(self, node: ast.Try) -> ast.stmt:
        if any(_waits(each) for each in node.finalbody):
            reason = "await is not allowed in a finally block, which must finish within its command"
            self._refuse(node.finalbody[0], reason, "await after the try statement")
            return node
        if node.finalbody and any(_waits(each) for each in node.handlers):
            inner = ast.copy_location(ast.Try(node.body, node.handlers, node.orelse, []), node)
            return ast.copy_location(ast.Try([self._try(inner)], [], [], self._block(node.finalbody)), node)

        node.body = self._block(node.body)
        caught = self._temporary("c")
        cases: list[ast.If] = []
        for handler in node.handlers:
            if not _waits(handler):
                handler.body = self._block(handler.body)
                continue
            if any(isinstance(each, ast.Raise) and each.exc is None for part in handler.body for each in _of_handler(part)):
                self._refuse(
                    handler, "an except block that awaits cannot re-raise the caught exception", "raise a new exception"
                )

            body = self._block(handler.body)
            chosen: list[ast.stmt] = []
            if handler.name:
                chosen.append(assign(f"{caught}e", load(handler.name)))
                body.insert(0, assign(handler.name, load(f"{caught}e")))
            handler.body, cases = _move_branch(chosen, body, caught, cases, handler)

        node.orelse = self._block(node.orelse)
        node.finalbody = self._block(node.finalbody)
        return ast.copy_location(Choice(caught, node, cases), node) if cases else node

    def _match(self, node: ast.Match) -> list[ast.stmt]:
        before, node.subject = self._hoist_await(node.subject, "")
        variable = self._temporary("m")
        cases: list[ast.If] = []
        for each in node.cases:
            if each.guard is not None and _waits(each.guard):
                self._refuse(each.guard, "await is not allowed in a case guard", "await before it, and keep the result")
            waits = any(_waits(part) for part in each.body)
            body = self._block(each.body)
            each.body, cases = _move_branch([], body, variable, cases, each.body[0]) if waits else (body, cases)
        return [*before, ast.copy_location(Choice(variable, node, cases), node) if cases else node]

    # Awaitable calls

    def said_name(self, value: ast.expr) -> str:
        """Return the step name that the author gave (`step="paid"`), and remove that argument from the call."""
        match value:
            case ast.Call(func=ast.Attribute(value=ast.Name(id=owner)), keywords=options) if owner == self.ctx:
                said = [
                    str(each.value.value) for each in options if each.arg == "step" and isinstance(each.value, ast.Constant)
                ]
                if said and not _STEP_NAME.match(said[0]):
                    self._refuse(value, f"invalid step name {said[0]!r}", "use letters, digits, _ and -")
                if any(each.arg == "step" for each in options):
                    value.keywords = [each for each in options if each.arg != "step"]
                    if not said:
                        self._refuse(value, "the name of a step must be a constant", 'use a string literal: `step="paid"`')
                    self._said[id(value)] = "".join(said)
        return self._said.get(id(value), "")

    def is_wait(self, value: ast.expr) -> bool:
        """Return whether an expression is useless unless it is awaited."""
        match value:
            case ast.Call(func=ast.Attribute(value=ast.Name(id=owner), attr=name)) if owner == self.owner:
                return name in self._flows
            case ast.Call(func=ast.Attribute(value=ast.Name(id=owner), attr=name)) if owner == self.ctx:
                return name in PAUSES or name in _GROUPS or (name == "ask" and not self.names_handler(value))
        return False

    def names_handler(self, value: ast.Call) -> bool:
        """Return whether the answer to an ask goes to a handler, `self.name`, rather than to the flow."""
        given = [*value.args[2:3], *(each.value for each in value.keywords if each.arg == "then")]
        return any(isinstance(each, ast.Attribute) and ast.unparse(each.value) == self.owner for each in given)

    def site(self, name: str, kind: str, answer_type: ast.expr | None, at: ast.Call) -> ast.expr:
        """Register a handler that resumes the flow, and return the expression that refers to it."""
        called = f"{self._name}.{name}"
        count = sum(each.name.partition("+")[0] == called for each in self.sites)
        called += f"+{count + 1}" if count else ""
        self.sites.append(Site(called, kind, answer_type, at))
        return ast.Attribute(load(self.owner), called, ast.Load())

    def refuse_untyped(self, node: ast.Call) -> None:
        """Reject an ask that declares no answer type."""
        self._refuse(node, "the answer has no type", "pass the type after the request: `ctx.ask(who, request, str, ...)`")

    def refuse_unheard(self, node: ast.expr) -> None:
        """Reject an awaitable that is never awaited."""
        self._refuse(node, "this call is never awaited", f"write `await {_abbreviate(node)}`")


def _move_branch(
    chosen: list[ast.stmt], body: list[ast.stmt], variable: str, cases: list[ast.If], at: ast.AST
) -> tuple[list[ast.stmt], list[ast.If]]:
    """Move a branch after its statement. Returns the code that replaces it, and all branches moved so far."""
    number = ast.Constant(len(cases) + 1)
    case = ast.If(ast.Compare(load(variable), [ast.Eq()], [number]), body, [])
    for each in (case, *chosen, *body, say := assign(variable, number)):
        if not hasattr(each, "lineno"):
            ast.copy_location(each, at)
    return [say, *chosen], [*cases, case]


class _AwaitReplacer(ast.NodeTransformer):
    """A transformer that replaces one await with a variable."""

    def __init__(self, wait: ast.Await, name: str) -> None:
        self._wait = wait
        self._name = name

    def visit_Await(self, node: ast.Await) -> ast.AST:
        return ast.copy_location(load(self._name), node) if node is self._wait else node


class _Calls(ast.NodeTransformer):
    """A transformer that attaches a resume handler to each awaitable call in a flow. For example, `ctx.sleep(delay)` becomes an
    alarm.

    name: the name of the suspension point. It is empty for a statement without an await, which may still create an awaitable
    that the flow's next await uses, as in `question = ctx.ask(...)`.
    """

    def __init__(self, flow: FlowSyntax, name: str = "") -> None:
        self._flow = flow
        self._name = name
        self._sends = bool(name)

    def visit_Lambda(self, node: ast.Lambda) -> ast.AST:
        return node

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.AST:
        return node

    def visit_Expr(self, node: ast.Expr) -> ast.AST:
        if self._flow.is_wait(node.value):
            self._flow.refuse_unheard(node.value)
        match node.value:
            case ast.Call(func=ast.Attribute(value=ast.Name(id=name))) if name in self._flow.awaited:  # waits.append(...)
                return self._feeding(name, node)
        return self.generic_visit(node)

    def visit_Assign(self, node: ast.Assign) -> ast.AST:
        names = [name for target in node.targets if (name := binding(target))]
        return self._feeding(names[0], node) if names else self.generic_visit(node)

    def visit_AnnAssign(self, node: ast.AnnAssign) -> ast.AST:
        return self._feeding(binding(node.target), node)

    def visit_AugAssign(self, node: ast.AugAssign) -> ast.AST:
        return self._feeding(binding(node.target), node)

    def _feeding(self, name: str, node: ast.stmt) -> ast.AST:
        """Visit a statement that stores its result in the variable `name`."""
        before = self._name, self._sends
        self._name = name
        self._sends = name in self._flow.awaited
        self.generic_visit(node)
        self._name, self._sends = before
        return node

    def visit_Call(self, node: ast.Call) -> ast.AST:
        self.generic_visit(node)
        function = node.func
        if not (isinstance(function, ast.Attribute) and isinstance(function.value, ast.Name)):
            return node
        if function.value.id != self._flow.ctx:
            return node

        name = self._flow.said_name(node) or self._name or function.attr
        if function.attr in PAUSES:
            node.keywords.append(ast.keyword("handler", self._flow.site(name, "pause", None, node)))
            function.attr = PAUSES[function.attr]
        elif function.attr == "ask" and not self._flow.names_handler(node):
            answer_type = next((each.value for each in node.keywords if each.arg == "answer"), None)
            answer_type = answer_type or next(iter(node.args[2:3]), None)
            if answer_type is None:
                self._flow.refuse_untyped(node)
                return node
            del node.args[2:3]
            node.keywords = [each for each in node.keywords if each.arg != "answer"]
            if len(node.args) > 2:  # `within`, which follows the type
                node.keywords.append(ast.keyword("within", node.args.pop()))
            node.keywords.append(ast.keyword("then", self._flow.site(name, "ask", answer_type, node)))
        elif function.attr == "send" and self._sends and node.args and not any(each.arg == "then" for each in node.keywords):
            node.keywords.append(ast.keyword("then", self._flow.site(name, "send", node.args[0], node)))
        else:
            return node

        return ast.copy_location(call("sent" if function.attr == "send" else "wait", node), node)


def _callee_name(value: ast.expr) -> str:
    match value:
        case ast.Call(func=ast.Attribute(attr=name)) | ast.Call(func=ast.Name(id=name)) | ast.Name(id=name):
            return name
    return "await"


def _set_by(node: ast.stmt) -> str:
    """Return the variables or document fields that a statement assigns, joined into a step name."""
    targets: list[ast.expr] = []
    if isinstance(node, ast.Assign):
        targets = node.targets
    elif isinstance(node, ast.AnnAssign):
        targets = [node.target]

    parts: list[ast.expr] = []
    for target in targets:
        if isinstance(target, ast.Tuple | ast.List):
            parts += target.elts
        else:
            parts.append(target)
    return "_".join([part.attr if isinstance(part, ast.Attribute) else binding(part) for part in parts]).strip("_")


def _abbreviate(value: ast.expr) -> str:
    """Abbreviate an expression for a message, as in `ctx.sleep(...)`."""
    return f"{ast.unparse(value.func)}(...)" if isinstance(value, ast.Call) else ast.unparse(value)


def _of_handler(node: ast.AST) -> Iterator[ast.AST]:
    """Yield the nodes of an `except` block, excluding nested `except` blocks and functions."""
    yield node
    for child in children(node):
        if not isinstance(child, (ast.ExceptHandler, *FUNCTIONS)):
            yield from _of_handler(child)


def _runs_first(value: ast.expr) -> ast.expr | None:
    """Return the subexpression that is evaluated first.

    Reading a variable does not count unless the expression itself assigns one, because nothing else can change a local
    variable.
    """
    sets = any(isinstance(each, ast.NamedExpr) for each in own(value))
    passed = ast.Constant if sets else (ast.Name, ast.Constant)

    while not isinstance(value, ast.Await):
        match value:
            case ast.BinOp(left=left, right=right):
                parts = [left, right]
            case ast.Compare(left=left, comparators=[right, *_]):
                parts = [left, right]
            case ast.Call(func=function, args=arguments, keywords=options):
                parts = [function, *arguments, *(each.value for each in options)]
            case ast.BoolOp(values=[first, *_]) | ast.IfExp(test=first) | ast.UnaryOp(operand=first):
                parts = [first]
            case ast.Attribute(value=first) | ast.NamedExpr(value=first) | ast.Starred(value=first):
                parts = [first]
            case ast.Subscript(value=first, slice=key):
                parts = [first, key]
            case ast.Tuple(elts=parts) | ast.List(elts=parts) | ast.JoinedStr(values=parts):
                pass
            case ast.FormattedValue(value=first):
                parts = [first]
            case _:
                return None

        found = next((each for each in parts if not isinstance(each, passed)), None)
        if found is None:
            return None
        value = found
    return value
