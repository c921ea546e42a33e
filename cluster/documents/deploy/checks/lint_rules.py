"""The tables of forbidden names for lint.py, each with a reason and a suggested fix.

Invariant: a name is rejected for what it gives access to, never for its spelling. Anything listed here that could be reached in
another way is also omitted from sandbox/author_builtins.py and allowed_modules.py. Those two modules enforce the rules; these
tables explain them.
"""

from __future__ import annotations

import ast
import builtins
import operator
from typing import Final

from cluster.documents.api.document import Document
from cluster.documents.handlers.context import Command, Random
from cluster.documents.sandbox.author_builtins import BUILTIN_NAMES
from cluster.documents.sandbox.iteration import Lazy
from cluster.documents.sandbox.ordered_sets import PlainSet
from cluster.documents.sandbox.rewrite.instrument import AMBIENT_METHODS
from cluster.documents.sandbox.standard_library import OPERATOR
from cluster.documents.state import Dict, List, OrderedSet, Record, Refused, StateRoot, Table, Tally, Text
from cluster.ids import Principal

_Rule = tuple[str, str, str]
"""(code, reason, replacement)"""


def _words(text: str) -> list[str]:
    return text.split()


def _all(names: str, code: str, reason: str, replacement: str) -> dict[str, _Rule]:
    return dict.fromkeys(_words(names), (code, reason, replacement))


MODULES: Final[dict[str, _Rule]] = (
    _all("time sched calendar", "ambient-time", "reads the clock", "use ctx.now")
    | _all(
        "hmac",
        "secrets",
        "needs a secret, which would be stored on every replica and in every log",
        "verify signatures in a proxy in front of the cluster",
    )
    | _all("random secrets", "randomness", "is nondeterministic", "use ctx.random or ctx.new_id()")
    | _all(
        "os sys io pathlib shutil tempfile socket ssl http urllib requests subprocess logging sqlite3 pickle shelve glob "
        "platform signal ctypes mmap",
        "input-output",
        "performs I/O",
        "do it in a client or a worker, and send the result as a message",
    )
    | _all(
        "threading multiprocessing concurrent asyncio queue contextvars _thread",
        "threads",
        "is for concurrency, but a document executes commands serially",
        "write plain functions",
    )
    | _all(
        "json",
        "import",
        "is not on the list of modules a document may import",
        "use typed parameters and results, which Moot encodes; in an HTTP handler, use request.json",
    )
    | _all("re", "regular-expression", "has unbounded matching cost", "use methods of str")
    | _all(
        "importlib builtins inspect types gc weakref ast dis traceback operator copy abc",
        "reflection",
        "exposes interpreter internals",
        "write the code without reflection",
    )
)
OUTSIDE: Final[_Rule] = ("import", "is not on the list of modules a document may import", "put what you need in the bundle")
MEMBERS: Final[dict[str, str]] = dict.fromkeys(("uuid1", "uuid4"), "use ctx.new_id()") | dict.fromkeys(
    ("Dialect", "Sniffer", "excel", "excel_tab", "field_size_limit", "register_dialect", "unix_dialect"),
    'pass the options to the reader: csv.reader(lines, delimiter=";")',
)
"""Suggested replacements for unavailable members of allowed modules."""
BUILTINS: Final[dict[str, _Rule]] = (
    _all("open input", "input-output", "performs I/O", "send the data as a message")
    | _all(
        "hash",
        "hash",
        "differs between processes",
        "use the value itself as a key; a __hash__ may return hash((self.a, self.b))",
    )
    | _all("id", "identity", "returns a memory address", "use ctx.new_id() or a table's row name")
    | _all(
        "eval exec compile getattr setattr delattr hasattr vars dir globals locals type memoryview bytearray breakpoint help "
        "exit quit complex BaseException slice",
        "reflection",
        "is not available to documents",
        "name attributes and types in the source",
    )
)
ATTRIBUTES: Final[dict[str, _Rule]] = _all(
    "format_map translate maketrans", "platform", "has unbounded cost", "use format or replace"
) | _all("as_integer_ratio with_traceback add_note mro", "reflection", "is not available to documents", "remove it")
NEWER_ATTRIBUTES: Final = frozenset({"translate", "maketrans"})
"""Attributes that are rejected only in format 1."""
DATE_METHODS: Final[dict[str, _Rule]] = (
    _all("now utcnow today", "ambient-time", "reads the clock", "use ctx.now")
    | _all("strftime ctime", "platform", "depends on the machine's locale", "use isoformat()")
    | _all("strptime", "platform", "depends on the machine's locale", "use datetime.fromisoformat(text)")
    | _all(
        "astimezone fromtimestamp utcfromtimestamp timestamp",
        "platform",
        "depends on the machine's time zone",
        "specify the time zone: moment.astimezone(UTC), datetime.fromtimestamp(seconds, UTC)",
    )
)
assert set(DATE_METHODS) == AMBIENT_METHODS, "the linter and the sandbox must reject the same date methods"
SAME_WITH_ZONE: Final = {"astimezone": 1, "ctime": 0, "fromtimestamp": 2, "strftime": 1, "strptime": 2, "timestamp": 0}
"""The date methods that are machine-independent given a time zone, with the number of arguments that they then need."""
READABLE: Final = frozenset({"__name__", "__class__", "__members__"})
"""Dunder attributes that may be read."""
INSTEAD_OF_SPECIAL: Final = {
    "__cause__": "keep the first exception in a variable",
    "__context__": "keep the first exception in a variable",
    "__dict__": "name the attributes, or use dataclasses.asdict",
}
"""Suggested replacements for dunder attributes that have no equivalent function or operator."""


def instead_of_special(name: str) -> str:
    """Suggest a replacement for a dunder attribute."""
    plain = name.strip("_")
    if name in INSTEAD_OF_SPECIAL:
        return INSTEAD_OF_SPECIAL[name]
    if plain in BUILTIN_NAMES:
        return f"write {plain}(value)"
    function = getattr(getattr(operator, name, None), "__name__", "")
    if function in OPERATOR:
        return f"write the operator, or operator.{function} where a function is needed"
    return "use a function or an operator"


CHANGING: Final = frozenset(
    _words("append extend insert remove pop clear sort reverse update setdefault popitem add discard difference_update")
)
"""Methods that mutate a list, dict or set."""
CLASS_OPTIONS: Final = frozenset(
    _words("version on_missing space source page guests delete_after grpc_names total frozen kw_only")
)
"""The keywords that a class statement may have."""
NAMED_TUPLE: Final = frozenset({"_replace", "_asdict", "_fields", "_make"})
"""The underscore-prefixed members of named tuples. No Moot object that author code can reach has these names."""
BASES: Final = frozenset({"abc", "collections.abc"})
"""Modules whose classes may be subclassed, because all their behaviour goes through the author's methods."""
FRAME_PREFIXES: Final = (
    "gi_",
    "cr_",
    "ag_",
    "tb_",
    "co_",
    "func_",
    "f_back",
    "f_builtins",
    "f_code",
    "f_globals",
    "f_locals",
    "f_trace",
)
SPECIAL_METHODS: Final = frozenset(
    f"__{name}__"
    for name in _words(
        "init post_init str repr format eq ne lt le gt ge bool len iter next contains getitem setitem delitem call add radd "
        "iadd sub rsub isub mul rmul imul truediv rtruediv floordiv rfloordiv mod rmod pow neg pos abs and or xor rand ror "
        "rxor round"
    )
)
NEWER_METHODS: Final = frozenset({"__enter__", "__exit__", "__float__", "__hash__", "__int__", "__reversed__"})
"""Special methods that are allowed since format 2."""
NEWER_STATEMENTS: Final = (ast.Yield, ast.YieldFrom, ast.Nonlocal, ast.With)
"""Statements that are rejected only in format 1."""
MUTABLE: Final = (ast.List, ast.Dict, ast.Set, ast.ListComp, ast.DictComp, ast.SetComp, ast.GeneratorExp)
STATEMENTS: Final[dict[str, tuple[str, str, str]]] = {
    "AsyncFunctionDef": ("async", "async code is not supported here", "write a plain def"),
    "AsyncFor": ("async", "asynchronous iterators are not supported", "write a plain for"),
    "AsyncWith": ("async", "asynchronous context managers are not supported", "write a plain with"),
    "Await": ("async", "async code is not supported here", "write a plain call"),
    "With": ("with", "with statements are not supported", "write plain statements"),
    "Global": ("global", "global variables cannot be assigned", "declare a field"),
    "Nonlocal": ("nonlocal", "a closure's variables would outlive a command", "return the value, or hold it in an object"),
    "Yield": ("generator", "a suspended function would outlive its caller", "return a list, or use a generator expression"),
    "YieldFrom": ("generator", "a suspended function would outlive its caller", "return a list, or use a generator expression"),
    "TryStar": ("exception-group", "except* is not available", "use except"),
    "TypeAlias": ("syntax", "type statements are not available in Python 3.11", "assign the type to a name"),
    "TemplateStr": ("syntax", "template strings are not available in Python 3.11", "use an f-string"),
}


def _private_of(*classes: type) -> frozenset[str]:
    names = {name for cls in classes for kind in cls.__mro__ for name in (*vars(kind), *getattr(kind, "__slots__", ()))}
    return frozenset(name for name in names if name[0] == "_" and not (name.startswith("_moot") or name.endswith("__")))


FRAMEWORK_PRIVATE: Final = _private_of(
    Command, Dict, Document, Lazy, List, OrderedSet, PlainSet, Principal, Random, Record, Refused, StateRoot, Table, Tally, Text
) | {"_carried", "_depth", "_now_ms", "_path", "_seed"}  # release 0.1.0 has these too
"""The private names of the Moot objects that author code can reach. A bundle must not define or use them.

Adding a name to this set would reject deployed bundles that define it. New private names therefore start with `_moot`, which
authors cannot define. A test pins the set.
"""

INTERPRETERS: Final = frozenset(name for name in dir(builtins) if not name.startswith("_")) - BUILTIN_NAMES
