"""The names that authors may not use, with the reason and a replacement: tables for lint.py.

Invariant: a name is refused for what it would reach, never for how it looks. Anything that is refused here and could be
reached in another way is also left out of sandbox/author_builtins.py and allowed_modules.py. These tables explain; those
two protect.
"""

from __future__ import annotations

import ast
import builtins
import operator
from typing import Final

from cluster.documents.declaration.document import Document
from cluster.documents.handlers.context import Command, Random
from cluster.documents.sandbox.author_builtins import BUILTIN_NAMES
from cluster.documents.sandbox.instrument import AMBIENT_METHODS
from cluster.documents.sandbox.iteration import Lazy
from cluster.documents.sandbox.ordered_sets import PlainSet
from cluster.documents.sandbox.standard_library import OPERATOR
from cluster.documents.state import Dict, List, OrderedSet, Record, Refused, StateRoot, Table, Tally, Text
from cluster.ids import Principal

_Why = tuple[str, str, str]
"""(code, reason, replacement)"""


def _words(text: str) -> list[str]:
    return text.split()


def _all(names: str, code: str, reason: str, replacement: str) -> dict[str, _Why]:
    return dict.fromkeys(_words(names), (code, reason, replacement))


MODULES: Final[dict[str, _Why]] = (
    _all("time sched calendar", "ambient-time", "reads the clock", "use ctx.now")
    | _all(
        "zoneinfo",
        "platform",
        "depends on the time zones that are installed on each node",
        "keep UTC, and let pages show local time, or take the offset as a parameter",
    )
    | _all(
        "hmac",
        "secrets",
        "would need a secret, which every replica and every log would have",
        "let a program in front of the cluster check signatures",
    )
    | _all("random secrets", "randomness", "draws from outside the command", "use ctx.random or ctx.new_id()")
    | _all(
        "os sys io pathlib shutil tempfile socket ssl http urllib requests subprocess logging sqlite3 pickle shelve glob "
        "platform signal ctypes mmap",
        "input-output",
        "reaches outside the document",
        "let a client or a worker do it and send the result as a message",
    )
    | _all(
        "threading multiprocessing concurrent asyncio queue contextvars _thread",
        "threads",
        "is for more than one thread, and a document runs one command at a time",
        "write plain functions",
    )
    | _all(
        "json",
        "import",
        "is not on the list of modules a document may import",
        "return values as they are, and take parameters with their types; an HTTP handler has request.json",
    )
    | _all("re", "regular-expression", "has matches whose cost cannot be bounded", "use methods of str")
    | _all(
        "importlib builtins inspect types gc weakref ast dis traceback operator copy abc",
        "reflection",
        "reaches the interpreter or other code",
        "write it out as plain Python",
    )
)
OUTSIDE: Final[_Why] = ("import", "is not on the list of modules a document may import", "put what you need in the bundle")
MEMBERS: Final[dict[str, str]] = dict.fromkeys(("uuid1", "uuid4"), "use ctx.new_id()") | dict.fromkeys(
    ("Dialect", "Sniffer", "excel", "excel_tab", "field_size_limit", "register_dialect", "unix_dialect"),
    'give the options to the reader: csv.reader(lines, delimiter=";")',
)
"""What to write for members of modules that documents may import."""
BUILTINS: Final[dict[str, _Why]] = (
    _all("open input", "input-output", "reaches outside the document", "send the data as a message")
    | _all(
        "hash", "hash", "depends on the process", "use the value itself as a key; a __hash__ may return hash((self.a, self.b))"
    )
    | _all("id", "identity", "is an address in memory", "use ctx.new_id() or a table's row name")
    | _all(
        "eval exec compile getattr setattr delattr hasattr vars dir globals locals type memoryview bytearray breakpoint help "
        "exit quit complex BaseException slice",
        "reflection",
        "is not available to documents",
        "name attributes and types in the source",
    )
)
ATTRIBUTES: Final[dict[str, _Why]] = _all(
    "format_map translate maketrans", "platform", "cannot be bounded", "use format or replace"
) | _all("as_integer_ratio with_traceback add_note mro", "reflection", "is not available to documents", "do without")
NEWER_ATTRIBUTES: Final = frozenset({"translate", "maketrans"})
"""What is refused in code of format 1 alone."""
DATE_METHODS: Final[dict[str, _Why]] = (
    _all("now utcnow today", "ambient-time", "reads the clock", "use ctx.now")
    | _all("strftime ctime", "platform", "depends on the machine's language", "use isoformat()")
    | _all("strptime", "platform", "depends on the machine's language", "use datetime.fromisoformat(text)")
    | _all(
        "astimezone fromtimestamp utcfromtimestamp timestamp",
        "platform",
        "depends on the machine's time zone",
        "say which: moment.astimezone(UTC), datetime.fromtimestamp(seconds, UTC)",
    )
)
assert set(DATE_METHODS) == AMBIENT_METHODS, "what is refused in the source is refused when it is reached another way"
SAME_WITH_ZONE: Final = {"astimezone": 1, "ctime": 0, "fromtimestamp": 2, "strftime": 1, "strptime": 2, "timestamp": 0}
"""Methods of these that do not depend on the machine when a time zone is known, by the arguments that they need then."""
READABLE: Final = frozenset({"__name__", "__class__", "__members__"})
"""Special attributes that may be read."""
INSTEAD_OF_SPECIAL: Final = {
    "__cause__": "keep the first exception in a variable",
    "__context__": "keep the first exception in a variable",
    "__dict__": "name the attributes, or use dataclasses.asdict",
}
"""What to write instead of a special attribute, where it is no function or operator."""


def instead_of_special(name: str) -> str:
    """What to write instead of a special attribute."""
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
"""Methods that change a list, a dictionary or a set."""
NAMED_TUPLE: Final = frozenset({"_replace", "_asdict", "_fields", "_make"})
"""What named tuples have, and no object of ours under these names that authors hold."""
BASES: Final = frozenset({"abc", "collections.abc"})
"""Modules whose classes may be derived from: all that they do is done by the methods of the author."""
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
"""Special methods that code of format 1 does not have."""
NEWER_STATEMENTS: Final = (ast.Yield, ast.YieldFrom, ast.Nonlocal, ast.With)
"""What is refused in code of format 1 alone."""
MUTABLE: Final = (ast.List, ast.Dict, ast.Set, ast.ListComp, ast.DictComp, ast.SetComp, ast.GeneratorExp)
STATEMENTS: Final[dict[str, tuple[str, str, str]]] = {
    "AsyncFunctionDef": ("async", "a document does not wait", "write a plain def"),
    "AsyncFor": ("async", "a document has no asynchronous iterators", "write a plain for"),
    "AsyncWith": ("async", "a document has no asynchronous contexts", "write a plain with"),
    "Await": ("async", "a document does not wait", "write a plain call"),
    "With": ("with", "a document has nothing to close", "write plain statements"),
    "Global": ("global", "a module must not change", "declare a field"),
    "Nonlocal": ("nonlocal", "a closure's variables would outlive a command", "return the value, or hold it in an object"),
    "Yield": ("generator", "a suspended function would outlive its caller", "return a list, or use a generator expression"),
    "YieldFrom": ("generator", "a suspended function would outlive its caller", "return a list, or use a generator expression"),
    "TryStar": ("exception-group", "is not available", "use except"),
    "TypeAlias": ("syntax", "is not part of the oldest supported Python", "assign the type to a name"),
    "TemplateStr": ("syntax", "is not part of the oldest supported Python", "use an f-string"),
}


def _private_of(*classes: type) -> frozenset[str]:
    names = {name for cls in classes for kind in cls.__mro__ for name in (*vars(kind), *getattr(kind, "__slots__", ()))}
    return frozenset(name for name in names if name[0] == "_" and not (name.startswith("_moot") or name.endswith("__")))


FRAMEWORK_PRIVATE: Final = _private_of(
    Command, Dict, Document, Lazy, List, OrderedSet, PlainSet, Principal, Random, Record, Refused, StateRoot, Table, Tally, Text
) | {"_carried", "_depth", "_now_ms", "_path", "_seed"}  # nodes of 0.1.0 have these too
"""Private names of the objects that authors hold. No bundle may define or use them.

A new name in this set refuses bundles that were deployed before and define it. So new ones begin with `_moot`, which no author
can define; a test has the list.
"""

INTERPRETERS: Final = frozenset(name for name in dir(builtins) if not name.startswith("_")) - BUILTIN_NAMES
