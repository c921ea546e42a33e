"""Checks the source of a bundle before any of it runs, and reports everything that prevents deployment.

A document must be a deterministic function of its commands, on every node and every supported Python version. Its code must not
keep state between commands or evade the budget. Code that could violate these rules is rejected. Each finding has a stable
code, a location, a reason and a suggested fix, and all findings are reported together.

Invariant: code without findings reaches the interpreter only through sandbox/author_builtins.py, allowed_modules.py and the
state. Dunder names, private names that the bundle does not define, and reflection such as `getattr` are rejected. Metering is
done separately, by sandbox/instrument.py.

Stored code must keep loading, so a check never applies to a format that is older than the check. Format 1 accepts less
of Python, because its sandbox meters less.
"""

from __future__ import annotations

import ast
import string
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final, TypeGuard

from cluster.documents.deploy import allowed_modules
from cluster.documents.deploy.checks import lint_rules
from cluster.documents.deploy.checks.findings import Finding
from cluster.documents.deploy.checks.newer_syntax import newer_syntax
from cluster.documents.deploy.checks.registries import run_when_loading
from cluster.documents.deploy.checks.undefined_names import imported_modules, unbound
from cluster.documents.meter import SEMANTICS
from cluster.documents.sandbox.author_builtins import BUILTIN_NAMES
from cluster.documents.sandbox.date_formats import unread
from cluster.documents.sandbox.datetimes import unwritten
from cluster.documents.sandbox.formatting import SPEC
from cluster.documents.sandbox.operators import NUMBER_BITS_MAX
from cluster.documents.sandbox.rewrite.instrument import GUARDED_TYPES, LOOKED_UP_METHODS, is_script, yields
from cluster.documents.sandbox.text_encodings import ENCODINGS, ERRORS, encoding_of
from cluster.documents.source import (
    Visitor,
    bases_in,
    children,
    declared_by,
    defaults_of,
    is_of_self,
    is_special,
    parameters_of,
    parsed,
    root_of,
    set_on_self,
    walk,
)
from cluster.documents.state.values.table import INSTEAD
from cluster.documents.stored_formats.rules import (
    EXTENDED_SYNTAX,
    MEMBER_LIMIT,
)

FINDINGS_MAX: Final = 200
MEMBERS_MAX: Final = 1_000
"""Maximum number of fields and functions per class."""
NESTING_MAX: Final = 100
NODES_MAX: Final = 200_000


class Linter(Visitor):
    """An AST visitor that checks one module against the rules for document code and collects its findings.

    modules: the bundle's own modules.
    private: the underscore-prefixed names that the bundle itself defines.
    decorators: the functions that run only while the bundle loads (see registries.py).
    semantics: the bundle format of the code (see meter.py).
    """

    def __init__(
        self, path: str, modules: frozenset[str], private: frozenset[str], decorators: Mapping[str, int], semantics: int
    ) -> None:
        self.findings: list[Finding] = []
        self._path = path
        self._modules = modules
        self._private = private
        self._decorators = decorators
        self._semantics = semantics
        self._new = semantics >= EXTENDED_SYNTAX
        self._constants: frozenset[str] = frozenset()  # the module's lists, dicts and sets
        self._definitions: frozenset[str] = frozenset()  # its classes and functions
        self._bound: frozenset[str] = frozenset()
        self._imported: dict[str, str] = {}  # standard library modules, by local name
        self._foreign: set[str] = set()  # names that were imported from the standard library
        self._scopes: list[str] = []  # "class" or "function", outermost first
        self._hashing = False  # inside a `__hash__`, whose result author code cannot observe

    def refuse(self, node: ast.AST, code: str, reason: str, replacement: str) -> None:
        if len(self.findings) < FINDINGS_MAX:
            self.findings.append(Finding(self._path, getattr(node, "lineno", 1), code, reason, replacement))

    def visit(self, node: ast.AST) -> None:
        refused = lint_rules.STATEMENTS.get(type(node).__name__)
        if refused is not None and not (self._new and isinstance(node, lint_rules.NEWER_STATEMENTS)):
            self.refuse(node, *refused)
            return
        if getattr(node, "type_params", None):
            self.refuse(node, "syntax", "type parameters are not available in Python 3.11", "use typing.TypeVar")
        super().visit(node)

    # Modules and names

    def visit_Import(self, node: ast.Import) -> None:
        for alias in node.names:
            self._check_module(node, alias.name)
            if alias.name not in self._modules:
                self._foreign.add((alias.asname or alias.name).partition(".")[0])
            self._check_bound(node, (alias.asname or alias.name).partition(".")[0])

    def visit_ImportFrom(self, node: ast.ImportFrom) -> None:
        if any(alias.name == "*" for alias in node.names):
            self.refuse(node, "import", "star imports are not allowed", "import each name explicitly")
            return

        for alias in node.names:
            renamed = alias.asname not in (None, alias.name)
            if alias.name not in GUARDED_TYPES or (renamed and self._new):
                self._check_bound(node, alias.asname or alias.name)
            elif renamed:
                self.refuse(node, "shadowing", f"{alias.name} is metered by its name", "import it under its own name")

        if node.level:
            return
        module = node.module or ""
        if not self._check_module(node, module) or module in self._modules:
            return

        if module == "typing":
            self._foreign.update(
                alias.asname or alias.name for alias in node.names if alias.name in allowed_modules.CONTAINERS.split()
            )
        if module not in ("moot", "cluster", "enum", "msgspec", "typing") and not (self._new and module in lint_rules.BASES):
            self._foreign.update(alias.asname or alias.name for alias in node.names)

        allowed = allowed_modules.names(module, self._semantics) or frozenset()
        for alias in node.names:
            if alias.name not in allowed:
                self._refuse_member(node, module, alias.name)

    def _refuse_member(self, node: ast.AST, module: str, name: str) -> None:
        known = allowed_modules.names(module, self._semantics) or frozenset()
        replacement = lint_rules.MEMBERS.get(name) or self._import_of(name) or f"available names: {_join_names(known)}"
        self.refuse(node, "import", f"{module}.{name} is not available to documents", replacement)

    def _import_of(self, name: str) -> str:
        """Return a suggestion for importing a name, or an empty string."""
        if allowed_modules.names(name, self._semantics) is not None:
            return f"write `import {name}`"
        if module := allowed_modules.module_with(name, self._semantics):
            return f"write `from {module} import {name}`"
        return ""

    def _refuse_unbound(self, tree: ast.Module) -> None:
        """Report each undefined name at its first use."""
        refused: set[str] = set()
        for node in unbound(tree, BUILTIN_NAMES | lint_rules.INTERPRETERS | lint_rules.BUILTINS.keys()):
            if node.id not in refused and not is_special(node.id):
                refused.add(node.id)
                replacement = self._import_of(node.id) or "define it, or correct its spelling"
                if node.id == "ctx":
                    replacement = (
                        "only @on handlers receive it, as (self, ctx: Command); have a handler store the value in a field"
                    )
                self.refuse(node, "undefined-name", f"{node.id} is not defined", replacement)

    def _module_of(self, node: ast.expr) -> str:
        """Return the standard library module that an expression refers to, or an empty string."""
        if isinstance(node, ast.Name):
            return self._imported.get(node.id, "")
        if not isinstance(node, ast.Attribute):
            return ""
        if owner := self._module_of(node.value):
            return f"{owner}.{node.attr}"
        return ""

    def _check_module(self, node: ast.AST, name: str) -> bool:
        if name in self._modules or allowed_modules.names(name, self._semantics) is not None:
            return True
        code, reason, replacement = lint_rules.MODULES.get(name.partition(".")[0], lint_rules.OUTSIDE)
        if any(known.endswith(f".{name}") for known in self._modules):
            replacement = f"it is in the document's package: write `from .{name} import ...`"
        elif name.startswith("moot.") and "moot" in self._modules:
            replacement = "rename moot.py, because it shadows the package moot"
        self.refuse(node, code, f"module {name} {reason}", replacement)
        return False

    def visit_Name(self, node: ast.Name) -> None:
        refused = lint_rules.BUILTINS.get(node.id)
        if node.id == "hash" and self._hashing:
            return

        if refused is not None and node.id not in self._bound and isinstance(node.ctx, ast.Load):
            if self._new and node.id == "type":
                self.refuse(node, "reflection", "type cannot be used as a value", "call it with one argument: type(value)")
                return
            code, reason, replacement = refused
            self.refuse(node, code, f"{node.id} {reason}", replacement)
        elif node.id in lint_rules.INTERPRETERS and node.id not in self._bound and isinstance(node.ctx, ast.Load):
            self.refuse(node, "builtin", f"{node.id} is not available to documents", "remove it")
        elif is_special(node.id):
            self.refuse(node, "special-name", f"{node.id} is a reserved name", "use another name")
        elif not isinstance(node.ctx, ast.Load):
            self._check_bound(node, node.id)

    def _check_bound(self, node: ast.AST, name: str) -> None:
        if name in GUARDED_TYPES and self._scopes[-1:] != ["class"]:
            self.refuse(node, "shadowing", f"{name} is a built-in type and cannot be rebound", "choose another name")
        elif name.startswith("_moot") or is_special(name):
            self.refuse(node, "special-name", f"{name} is a reserved name", "use another name")
        elif name == "self" and self._scopes:
            self.refuse(node, "shadowing", "self cannot be rebound", "choose another name")

    def visit_Attribute(self, node: ast.Attribute) -> None:
        self._check_attribute(node, node.attr, node.value)
        module = self._module_of(node.value)
        known = allowed_modules.names(module, self._semantics)
        if known is not None and node.attr not in known and not node.attr.startswith("_"):
            self._refuse_member(node, module, node.attr)
        self.visit(node.value)

    def _check_attribute(self, node: ast.AST, name: str, owner: ast.AST | None) -> None:
        refused = lint_rules.ATTRIBUTES.get(name)
        if refused is not None and not (self._new and name in lint_rules.NEWER_ATTRIBUTES):
            code, reason, replacement = refused
            self.refuse(node, code, f".{name} {reason}", replacement)
        elif is_special(name):
            if self._new and name in lint_rules.READABLE and isinstance(getattr(node, "ctx", None), ast.Load):
                return
            on_super = isinstance(owner, ast.Call) and isinstance(owner.func, ast.Name) and owner.func.id == "super"
            if not (on_super and name in lint_rules.SPECIAL_METHODS):
                self.refuse(node, "special-name", f".{name} is a reserved name", lint_rules.instead_of_special(name))
        elif name.startswith(lint_rules.FRAME_PREFIXES):
            self.refuse(node, "special-name", f".{name} is a reserved name", "use another name")
        elif name.startswith("_") and name not in self._private:
            self.refuse(node, "private-name", f".{name} is private and not defined in the bundle", "use a public name")

    # Functions and classes

    def visit_FunctionDef(self, node: ast.FunctionDef) -> None:
        if is_special(node.name):
            known = node.name in lint_rules.SPECIAL_METHODS or (self._new and node.name in lint_rules.NEWER_METHODS)
            if self._scopes[-1:] != ["class"] or not known:
                self.refuse(node, "special-name", f"{node.name} cannot be defined by a document", "use a named method")
        else:
            self._check_bound(node, node.name)
            if node.name in lint_rules.FRAMEWORK_PRIVATE - self._private and self._scopes[-1:] == ["class"]:
                self.refuse(node, "private-name", f"{node.name} is reserved by the runtime", "choose another name")

        self._check_parameters(node)
        for part in (*node.decorator_list, *(each.annotation for each in parameters_of(node)), node.returns):
            if part is not None:
                self.visit(part)

        self._check_generator(node)
        if not self._scopes or self._scopes == ["class"]:
            self._check_constants(node)
        if any(_is_read(decorator) for decorator in node.decorator_list):
            for inner in walk(node):
                if _is_written(inner) and root_of(inner) == "self":
                    self.refuse(inner, "write-in-read", f"{node.name} is read-only", "move the write to an @on handler")

        outer = self._hashing
        self._hashing = self._new and _only_hashes(node)
        self._within("function", node.body)
        self._hashing = outer

    def _check_parameters(self, node: ast.FunctionDef | ast.Lambda) -> None:
        for parameter in parameters_of(node):
            if parameter.arg in GUARDED_TYPES or is_special(parameter.arg) or parameter.arg.startswith("_moot"):
                self.refuse(parameter, "shadowing", f"{parameter.arg} is a reserved name", "choose another name")
        for default in defaults_of(node):
            if self._is_mutable(default):
                self.refuse(default, "mutable-default", "a mutable default is shared by all calls", "use None, or a tuple")
            self.visit(default)

    def _check_generator(self, node: ast.FunctionDef) -> None:
        """Reject generators that the runtime would call, and those that would run code when they are garbage-collected."""
        if not any(yields(node)):
            return
        if any(ast.unparse(decorator).startswith(("on.", "read.")) for decorator in node.decorator_list):
            self.refuse(node, "generator", f"{node.name} is called by the runtime and cannot be a generator", "return a list")
        for block in walk(node):
            if isinstance(block, ast.Try) and block.finalbody and any(yields(block)):
                reason = "the finally block would run when the generator is garbage-collected, at a different time on each node"
                self.refuse(block, "generator", reason, "yield outside of it, or return a list")

    def _check_constants(self, node: ast.FunctionDef) -> None:
        """Reject functions that mutate module-level objects."""
        local = frozenset(_bound_names(node)) - {node.name}
        levels = 0
        if self._new and not self._scopes:
            levels = self._decorators.get(node.name, 0)
        filling = frozenset(run_when_loading(node, levels))

        for inner in walk(node):
            name = _mutated_name(inner)
            if name in self._constants and name not in local and inner not in filling:
                reason = f"{name} is a constant that all documents share"
                self.refuse(inner, "module-mutable", reason, "change a copy of it, or declare a field")
            elif isinstance(inner, ast.Attribute) and not isinstance(inner.ctx, ast.Load):
                owner = ast.unparse(inner.value)
                if owner in self._definitions and owner not in local:
                    self.refuse(
                        inner,
                        "module-mutable",
                        f"{owner} is shared by all documents",
                        "keep the value in an instance or a field",
                    )

    def visit_Lambda(self, node: ast.Lambda) -> None:
        if self._new:
            for inner in yields(node):
                self.refuse(inner, "generator", "a lambda cannot yield here", "write a def")
        self._check_parameters(node)
        self.visit(node.body)

    def visit_ClassDef(self, node: ast.ClassDef) -> None:
        if self._scopes:
            self.refuse(node, "nested-class", "nested classes are not allowed", "define it at module level")
        self._check_bound(node, node.name)

        enumeration = any("Enum" in ast.unparse(base) for base in node.bases)
        for base in node.bases:
            root = base.value if isinstance(base, ast.Subscript) else base
            while isinstance(root, ast.Attribute):
                root = root.value
            name = root.id if isinstance(root, ast.Name) else ""
            if not enumeration and (name in GUARDED_TYPES or name == "property" or name in self._foreign or not name):
                self.refuse(base, "base-class", f"a subclass of {ast.unparse(base)} would bypass metering", "use composition")

        for option in node.keywords:
            if option.arg not in lint_rules.CLASS_OPTIONS:
                self.refuse(node, "base-class", f"class option {option.arg} is not available", "remove it")

        for part in [*node.decorator_list, *node.bases, *node.keywords]:
            self.visit(part)

        self._check_members(node)
        self._check_handlers(node)
        self._check_presence(node)
        self._check_tables(node)
        self._within("class", node.body)

    def _check_members(self, node: ast.ClassDef) -> None:
        """Reject a class so large that reading it would stall a node."""
        count = sum(isinstance(inner, ast.AnnAssign | ast.FunctionDef) for inner in node.body)
        if count > MEMBERS_MAX and self._semantics >= MEMBER_LIMIT:
            reason = f"{node.name} has {count:,} fields and functions, but at most {MEMBERS_MAX:,} are allowed"
            self.refuse(node, "annotation", reason, "keep many values of one type in a list, a dict or a Table")

    def _check_handlers(self, node: ast.ClassDef) -> None:
        """Reject a handler that a later method of the same name silently replaces."""
        if not self._new:
            return
        functions = [inner for inner in node.body if isinstance(inner, ast.FunctionDef)]
        last = {function.name: function for function in functions}
        for function in functions:
            marks = {ast.unparse(mark).partition(".")[0] for mark in function.decorator_list}
            if last[function.name] is not function and marks & {"on", "read"}:
                reason = f"{function.name} is redefined on line {last[function.name].lineno}"
                self.refuse(function, "handler", reason, "give each handler a unique name")

    def _check_presence(self, node: ast.ClassDef) -> None:
        """Reject code that reads a Presence field. Presence is not logged, so such code could not be replayed."""
        hidden = _fields_of(node, "Presence")
        if not hidden:
            return
        for inner in walk(node):
            if is_of_self(inner) and inner.attr in hidden:
                reason = f"{inner.attr} is a Presence field, which is not logged and cannot be accessed here"
                self.refuse(inner, "presence", reason, "have clients send the value in a message")

    def _check_tables(self, node: ast.ClassDef) -> None:
        """Reject list, dict and set methods that a Table does not have."""
        if not self._new:
            return
        tables = _fields_of(node, "Table")
        if not tables:
            return
        for inner in walk(node):
            if (
                isinstance(inner, ast.Attribute)
                and inner.attr in INSTEAD
                and is_of_self(inner.value)
                and inner.value.attr in tables
            ):
                self.refuse(inner, "table-method", f"a Table has no method {inner.attr}", INSTEAD[inner.attr])

    def _within(self, scope: str, body: list[ast.stmt]) -> None:
        self._scopes.append(scope)
        for statement in body:
            if scope == "class":
                self._check_level(statement)
            self.visit(statement)
        self._scopes.pop()

    def _check_level(self, node: ast.stmt) -> None:
        """Check that a statement in a module or class body is a declaration, with no side effects or mutable state."""
        value: ast.expr | None = None
        instead = "compute the value in a function and assign its result"
        if isinstance(node, ast.Assign) or (isinstance(node, ast.AnnAssign) and not self._scopes):
            value = node.value
        elif isinstance(node, ast.AnnAssign):
            pass  # a field: each document gets a copy of its default; mutable_globals.py checks other classes
        elif isinstance(node, ast.If):
            if not (isinstance(node.test, ast.Name) and node.test.id == "TYPE_CHECKING") and not self._skips(node):
                self.refuse(node, "top-level", "`if` is not allowed in a module or class body", instead)
        elif not isinstance(node, ast.FunctionDef | ast.ClassDef | ast.Import | ast.ImportFrom | ast.Pass) and not (
            isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
        ):
            refused = type(node).__name__ in lint_rules.STATEMENTS
            if not refused:
                self.refuse(node, "top-level", "a module or class body may contain only declarations", instead)

        if value is None:
            return
        is_mutable = isinstance(value, ast.GeneratorExp) if self._new else self._is_mutable(value)
        if is_mutable:
            self.refuse(node, "module-mutable", "this mutable value would be shared by all documents", "use a tuple or a field")

    def _skips(self, node: ast.stmt) -> bool:
        """Whether a statement never runs in a document."""
        return self._new and is_script(node)

    @staticmethod
    def _is_mutable(node: ast.expr) -> bool:
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name):
            return node.func.id in ("list", "dict", "set", "bytearray", "defaultdict", "deque", "OrderedDict", "Counter")
        return isinstance(node, lint_rules.MUTABLE)

    # Statements and expressions

    def visit_Module(self, node: ast.Module) -> None:
        self._bound = frozenset(_bound_names(node))
        if self._new:
            imported = imported_modules(node).items()
            self._imported = {name: module for name, module in imported if module.partition(".")[0] not in self._modules}
            self._refuse_unbound(node)
            self._constants = frozenset(
                assigned_name(statement) for statement in node.body if self._is_mutable(_value(statement))
            )
            self._definitions = frozenset(part.name for part in node.body if isinstance(part, ast.ClassDef | ast.FunctionDef))
        for statement in node.body:
            self._check_level(statement)
            if not self._skips(statement) and not (self._new and _lists_exports(statement)):
                self.visit(statement)

    def visit_ExceptHandler(self, node: ast.ExceptHandler) -> None:
        if node.type is None:
            self.refuse(node, "bare-except", "a bare except would catch budget errors", "name the exceptions, or Exception")
        if node.name:
            self._check_bound(node, node.name)
        self.generic_visit(node)

    def visit_Try(self, node: ast.Try) -> None:
        for statement in node.finalbody:
            for inner in _leaving(statement):
                self.refuse(inner, "finally", "jumping out of a finally block discards the exception", "jump after the block")
        self.generic_visit(node)

    def visit_Assign(self, node: ast.Assign) -> None:
        if self._new and self._scopes[-1:] == ["class"] and _declares_for_python(node):
            return
        if self._scopes[-1:] == ["class"] and any(isinstance(one, ast.Name) and is_special(one.id) for one in node.targets):
            self.refuse(node, "special-name", "special names cannot be assigned in a class", "use a named method")
            return
        self.generic_visit(node)

    def visit_For(self, node: ast.For) -> None:
        self._check_target(node.target)
        self.generic_visit(node)

    def visit_comprehension(self, node: ast.comprehension) -> None:
        self._check_target(node.target)
        if node.is_async:
            self.refuse(node.iter, *lint_rules.STATEMENTS["AsyncFor"])
        self.generic_visit(node)

    def _check_target(self, target: ast.expr) -> None:
        if self._new:
            return
        for inner in walk(target):
            if isinstance(inner, ast.Starred):
                self.refuse(inner, "starred-target", "a starred loop target bypasses metering", "unpack inside the loop")

    def visit_Compare(self, node: ast.Compare) -> None:
        if len(node.ops) > 1 and any(isinstance(operator, ast.In | ast.NotIn) for operator in node.ops):
            self.refuse(node, "chained-membership", "`in` cannot be chained", "join two tests with `and`")
        self.generic_visit(node)

    def visit_Constant(self, node: ast.Constant) -> None:
        if isinstance(node.value, complex):
            self.refuse(node, "complex", "complex numbers are not available", "use two floats")
        elif isinstance(node.value, int) and node.value.bit_length() > NUMBER_BITS_MAX:
            self.refuse(node, "long-number", f"integers are limited to {NUMBER_BITS_MAX} bits", "use a smaller one")

    def visit_MatchClass(self, node: ast.MatchClass) -> None:
        for name in node.kwd_attrs:
            self._check_attribute(node, name, None)
            if name in LOOKED_UP_METHODS and not self._new:  # patterns.py handles later formats
                self.refuse(node, "pattern", f"a pattern cannot capture {name}", "use an attribute in the case's body")
        self.generic_visit(node)

    def visit_MatchAs(self, node: ast.MatchAs) -> None:
        if node.name:
            self._check_bound(node, node.name)
        self.generic_visit(node)

    def visit_Call(self, node: ast.Call) -> None:
        if isinstance(node.func, ast.Attribute) and node.func.attr in lint_rules.DATE_METHODS and not self._says_zone(node):
            code, reason, replacement = lint_rules.DATE_METHODS[node.func.attr]
            if isinstance(node.func.value, ast.Name) and node.func.value.id == "ctx" and node.func.attr == "now":
                reason = "is not a method of ctx"
                replacement = "write ctx.now without parentheses"
            self.refuse(node, code, f".{node.func.attr}() {reason}", replacement)

        if (
            self._new
            and isinstance(node.func, ast.Attribute)
            and node.func.attr == "format"
            and _reaches_inside(node.func.value)
        ):
            reason = "a format field cannot access attributes or items"
            self.refuse(node, "reflection", reason, "use an f-string")

        if self._new:
            self._check_encoding(node)
            self._check_date_format(node)

        if isinstance(node.func, ast.Name):
            if node.func.id == "super" and (node.args or node.keywords):
                self.refuse(node, "super", "super takes no arguments here", "write super()")
            elif node.func.id in ("property", "staticmethod", "classmethod"):
                self.refuse(node, "property", f"{node.func.id} can only be a decorator", "write it above a def")
            elif self._new and node.func.id == "type" and len(node.args) == 1 and not node.keywords:
                self.visit(node.args[0])
                return
        self.generic_visit(node)

    def _check_encoding(self, node: ast.Call) -> None:
        """Reject a literal text encoding or error handler that documents do not support."""
        match node.func:
            case ast.Name("str" | "bytes") | ast.Attribute(ast.Name("str" | "bytes"), "encode" | "decode"):
                given = node.args[1:3]
            case ast.Attribute(attr="encode" | "decode" as name) if name not in self._private:
                given = node.args[:2]
            case _:
                return

        named = dict(zip(("encoding", "errors"), given, strict=False)) | {str(each.arg): each.value for each in node.keywords}
        for what, value in named.items():
            if not (isinstance(value, ast.Constant) and isinstance(value.value, str)):
                continue
            if what == "encoding" and encoding_of(value.value) is None:
                reason = f"the encoding {value.value!r} is not available to documents"
                self.refuse(node, "encoding", reason, f"use one of {', '.join(dict.fromkeys(ENCODINGS.values()))}")
            elif what == "errors" and value.value not in ERRORS:
                self.refuse(node, "encoding", f"errors={value.value!r} is not available", f"use one of {', '.join(ERRORS)}")

    def visit_FormattedValue(self, node: ast.FormattedValue) -> None:
        match node.format_spec:
            case ast.JoinedStr([ast.Constant(str(template))]) if not SPEC.match(template) and "__format__" not in self._private:
                self._check_written(node, template)
        self.generic_visit(node)

    def _check_written(self, node: ast.AST, template: str) -> None:
        if not self._new:
            return
        if found := unwritten(template):
            reason = f"{found} depends on the machine, or is not a strftime directive"
            self.refuse(node, "platform", reason, "use portable directives, such as %d, %-d or %Y")

    def _check_date_format(self, node: ast.Call) -> None:
        """Reject a literal date format whose result depends on more than the string or the date."""
        match node:
            case ast.Call(ast.Attribute(attr="strftime"), [*_, ast.Constant(str(template))]):
                self._check_written(node, template)
            case ast.Call(ast.Attribute(attr="strptime"), [_, ast.Constant(str(template))]) if found := unread(template):
                reason = f"the strptime directive {found} is unsupported or repeated"
                instead = 'write the parts of the date, such as "%d.%m.%Y %H:%M", or use datetime.fromisoformat(text)'
                self.refuse(node, "platform", reason, instead)

    def _says_zone(self, node: ast.Call) -> bool:
        """Whether a call of a date or time method is machine-independent, provided that the value has a time zone."""
        name = node.func.attr if isinstance(node.func, ast.Attribute) else ""
        given = len(node.args) + len(node.keywords)
        return self._new and given >= lint_rules.SAME_WITH_ZONE.get(name, given + 1)


def parse(path: str, source: bytes, semantics: int = SEMANTICS) -> tuple[ast.Module | None, list[Finding]]:
    """Parse one file as the oldest supported Python would. Returns the tree, or None if parsing failed, and the findings."""
    try:
        if semantics >= EXTENDED_SYNTAX:
            tree = parsed(source, path)
        else:
            tree = ast.parse(source, filename=path, feature_version=(3, 11))
        deepest, count = _extent(tree)
    except (SyntaxError, ValueError, RecursionError, MemoryError) as error:
        line = getattr(error, "lineno", None) or 1
        return None, [Finding(path, line, "syntax", f"invalid Python 3.11: {error}", "correct it")]

    if deepest > NESTING_MAX or count > NODES_MAX:
        reason = f"the file is nested deeper than {NESTING_MAX} levels or has more than {NODES_MAX} syntax nodes"
        return None, [Finding(path, 1, "syntax", reason, "split it")]
    return tree, [Finding(path, line, "syntax", *why) for line, *why in newer_syntax(source, semantics)]


def findings_in(
    tree: ast.Module,
    path: str,
    modules: frozenset[str],
    private: frozenset[str],
    decorators: Mapping[str, int],
    semantics: int,
) -> list[Finding]:
    """Return the findings for one parsed file."""
    linter = Linter(path, modules, private, decorators, semantics)
    linter.visit(tree)
    return linter.findings


def private_names(trees: Iterable[ast.Module], semantics: int = SEMANTICS) -> frozenset[str]:
    """Return the underscore-prefixed names that the bundle's classes define, and that its code may therefore use.

    The result also has `__format__`, `encode` and `decode` if the bundle defines methods with these names. The loader renames
    names that collide with those of Moot's own classes (FRAMEWORK_PRIVATE).
    """
    found: set[str] = set()
    fields: set[str] = set()
    for tree in trees:
        for node in walk(tree):
            if isinstance(node, ast.ClassDef):
                found.update(*map(declared_by, node.body))
                fields.update(filter(None, map(assigned_name, node.body)))
        if semantics >= EXTENDED_SYNTAX:
            found |= set_on_self(tree)

    names = frozenset(name for name in found if name.startswith("_") and not name.startswith("_moot") and not is_special(name))
    if semantics < EXTENDED_SYNTAX:
        return names - lint_rules.FRAMEWORK_PRIVATE
    return (
        names - (lint_rules.FRAMEWORK_PRIVATE & fields) | lint_rules.NAMED_TUPLE | (found & {"__format__", "encode", "decode"})
    )


def _reaches_inside(template: ast.expr) -> bool:
    """Whether this is a literal format string with attribute or item access, such as {player.name} or {0[1]}."""
    if not (isinstance(template, ast.Constant) and isinstance(template.value, str)):
        return False
    try:
        return any(field and not set(field).isdisjoint(".[") for _, field, _, _ in string.Formatter().parse(template.value))
    except ValueError:
        return False  # the error is raised again at run time


def document_family(trees: Iterable[ast.Module]) -> tuple[frozenset[str], frozenset[str]]:
    """Return the names of the document classes, and of the plain classes that they derive from, directly or indirectly."""
    bases = bases_in(trees)
    documents = {"Document"}
    mixins = set[str]()
    for _ in bases:  # the inheritance depth is at most the number of classes
        known = len(documents), len(mixins)
        documents |= {name for name, above in bases.items() if above & documents}
        mixins |= {base for name in documents | mixins for base in bases.get(name, ())} - documents
        if known == (len(documents), len(mixins)):
            break
    return frozenset(documents & bases.keys()), frozenset(mixins & bases.keys())


def _only_hashes(node: ast.FunctionDef) -> bool:
    """Whether this is a `__hash__` that only returns `hash(...)`, or several such calls joined by `^`.

    The hash value then cannot leak, so lookups give the same results on every node.
    """
    if node.name != "__hash__" or node.decorator_list or not isinstance(node.body[-1], ast.Return):
        return False
    returned = []
    pending = [node.body[-1].value]
    while pending:
        match pending.pop():
            case ast.BinOp(left=left, op=ast.BitXor(), right=right):
                pending += [left, right]
            case ast.Call(func=function):
                returned.append(function)
    return all(inner in returned for inner in walk(node) if isinstance(inner, ast.Name) and inner.id == "hash")


def _declares_for_python(node: ast.Assign) -> bool:
    """Whether this is `__radd__ = __add__` or `__slots__ = ("x", "y")`."""
    names = [target.id if isinstance(target, ast.Name) else "" for target in node.targets]
    if names == ["__slots__"]:
        parts = node.value.elts if isinstance(node.value, ast.Tuple | ast.List) else [node.value]
        return all(isinstance(part, ast.Constant) and not is_special(str(part.value)) for part in parts)
    return isinstance(node.value, ast.Name) and {*names, node.value.id} <= lint_rules.SPECIAL_METHODS


def _lists_exports(node: ast.stmt) -> bool:
    """Whether this is `__all__ = ["Board"]`, which only tools can read."""
    return (
        isinstance(node, ast.Assign)
        and [ast.unparse(target) for target in node.targets] == ["__all__"]
        and isinstance(node.value, ast.List | ast.Tuple)
        and all(isinstance(part, ast.Constant) and isinstance(part.value, str) for part in node.value.elts)
    )


def _value(node: ast.stmt) -> ast.expr:
    """Return the value that a statement assigns."""
    if isinstance(node, ast.Assign | ast.AnnAssign) and node.value is not None:
        return node.value
    return ast.Constant(None)


def assigned_name(node: ast.stmt) -> str:
    """Return the name that a statement assigns, or an empty string."""
    target = None
    if isinstance(node, ast.Assign):
        target = node.targets[0]
    elif isinstance(node, ast.AnnAssign):
        target = node.target
    return target.id if isinstance(target, ast.Name) else ""


def _mutated_name(node: ast.AST) -> str:
    """Return the name of the container that a node mutates in place, or an empty string."""
    owner: ast.expr | None = None
    if isinstance(node, ast.Subscript) and not isinstance(node.ctx, ast.Load):
        owner = node.value
    elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr in lint_rules.CHANGING:
        owner = node.func.value
    return owner.id if isinstance(owner, ast.Name) else ""


def _extent(tree: ast.AST) -> tuple[int, int]:
    """Return the depth and node count of a tree.

    The limits also count operators and contexts, which `children` omits. Those add at most two nodes per other node and one
    level, so the exact count is needed only near a limit.
    """
    depth, count = _extent_by(children, tree)
    if depth < NESTING_MAX and 3 * count <= NODES_MAX:
        return depth, count
    return _extent_by(ast.iter_child_nodes, tree)


def _extent_by(below: Callable[[ast.AST], Iterable[ast.AST]], tree: ast.AST) -> tuple[int, int]:
    level = [tree]
    depth = 0
    count = 0
    while level:
        depth += 1
        count += len(level)
        if depth > NESTING_MAX or count > NODES_MAX:
            break
        level = [child for node in level for child in below(node)]
    return depth, count


def _bound_names(tree: ast.AST) -> Iterator[str]:
    """Yield every name that is bound anywhere in the tree."""
    for node in walk(tree):
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            yield node.id
        elif isinstance(node, ast.arg):
            yield node.arg
        elif isinstance(node, ast.FunctionDef | ast.ClassDef):
            yield node.name
        elif isinstance(node, ast.Import | ast.ImportFrom):
            yield from (alias.asname or alias.name for alias in node.names)


def _leaving(node: ast.AST, loop: bool = False) -> Iterator[ast.AST]:
    if isinstance(node, ast.Return) or (not loop and isinstance(node, ast.Break | ast.Continue)):
        yield node
    if isinstance(node, ast.FunctionDef | ast.Lambda | ast.ClassDef):
        return
    for child in children(node):
        yield from _leaving(child, loop or isinstance(node, ast.For | ast.While))


def _is_read(decorator: ast.expr) -> bool:
    return isinstance(decorator, ast.Attribute) and isinstance(decorator.value, ast.Name) and decorator.value.id == "read"


def _is_written(node: ast.AST) -> TypeGuard[ast.Attribute | ast.Subscript]:
    return isinstance(node, ast.Attribute | ast.Subscript) and not isinstance(node.ctx, ast.Load)


def _fields_of(node: ast.ClassDef, kind: str) -> frozenset[str]:
    """Return the fields that a class declares with Moot's generic type `kind`. An author's own `Table` has no subscript."""
    declared = [part for part in node.body if isinstance(part, ast.AnnAssign) and isinstance(part.target, ast.Name)]
    named = {part.target.id: ast.unparse(part.annotation).strip("'\"") for part in declared}  # type: ignore[union-attr]
    return frozenset(name for name, annotation in named.items() if annotation.startswith(f"{kind}["))


def _join_names(names: Iterable[str]) -> str:
    return ", ".join(sorted(names)) or "nothing"
