"""Metered versions of the `csv` and `io` modules.

Python's own functions parse and write the rows. Each line is charged by its length before they process it.

Invariant: nothing here depends on the process-wide dialects and field size limit of `csv`. Options that behave differently
between Python versions are rejected in all versions.
"""

from __future__ import annotations

import csv
import io
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from types import SimpleNamespace
from typing import Any, Final

from cluster.documents.meter import ITEMS_PER_STEP, charge, charge_items, enter_call, leave_call
from cluster.documents.sandbox.builtin_methods import guarded_method
from cluster.documents.sandbox.costs import charge_traversal
from cluster.documents.sandbox.formatting import text_of
from cluster.documents.sandbox.iteration import list_of
from cluster.documents.state.iterables import affordable_list

FIELD_CHARACTERS_MAX: Final = 131_072
"""The maximum length of a parsed field, which is also Python's default."""

_DIALECTS: Final[dict[str, dict[str, Any]]] = {
    "excel": {},
    "excel-tab": {"delimiter": "\t"},
    "unix": {"quoting": csv.QUOTE_ALL, "lineterminator": "\n"},
}
_QUOTING: Final = (csv.QUOTE_MINIMAL, csv.QUOTE_ALL, csv.QUOTE_NONE)
_LINE_END: Final = "\r\n"
_WRITING_OPTIONS: Final = ("delimiter", "quotechar", "escapechar", "doublequote", "quoting")


def _options(dialect: Any, given: dict[str, Any]) -> dict[str, Any]:
    """Merge a dialect's options with the explicit ones. Raises csv.Error, TypeError or ValueError."""
    if not isinstance(dialect, str):
        raise TypeError(
            'the dialect must be "excel", "excel-tab" or "unix"; pass other options as keywords, such as delimiter=";"'
        )
    if dialect not in _DIALECTS:
        raise csv.Error("unknown dialect")

    options = _DIALECTS[dialect] | given
    if options.get("quoting", csv.QUOTE_MINIMAL) not in _QUOTING:
        raise ValueError("quoting must be QUOTE_MINIMAL, QUOTE_ALL or QUOTE_NONE")

    special = [options.get("delimiter", ","), options.get("quotechar", '"'), options.get("escapechar")]
    marks = [mark for mark in special if mark is not None]
    if len(set(marks)) < len(marks) or not {"\r", "\n"}.isdisjoint(marks):
        raise ValueError("delimiter, quotechar and escapechar must be distinct, and must not be line breaks")
    if " " in special[1:] and options.get("skipinitialspace"):
        raise ValueError("skipinitialspace would skip the quotechar or escapechar")
    return options


def _charged(lines: Iterator[str]) -> Iterator[str]:
    for line in lines:
        if isinstance(line, str):  # Python's reader rejects other types
            charge(1 + len(line) // 2)
        yield line


class Reader(Iterator[list[str]]):
    """A metered `csv.reader`."""

    __slots__ = ("_rows",)

    def __init__(self, csvfile: Iterable[str], /, dialect: str = "excel", **options: Any) -> None:
        chosen = _options(dialect, options)
        chosen.pop("lineterminator", None)  # it has no effect, but some Python versions validate it
        self._rows = csv.reader(_charged(iter(csvfile)), **chosen)

    @property
    def line_num(self) -> int:
        """The number of lines read so far."""
        return self._rows.line_num

    def __next__(self) -> list[str]:
        enter_call()
        limit = csv.field_size_limit(FIELD_CHARACTERS_MAX)
        try:
            return next(self._rows)
        finally:
            csv.field_size_limit(limit)
            leave_call()


class DictReader(csv.DictReader):  # type: ignore[type-arg]  # Python 3.11 does not take it
    """A metered `csv.DictReader`."""

    def __init__(
        self,
        f: Iterable[str],
        fieldnames: Iterable[str] | None = None,
        restkey: Any = None,
        restval: Any = None,
        dialect: Any = "excel",
        **options: Any,
    ) -> None:
        super().__init__((), None if fieldnames is None else list_of(fieldnames), restkey, restval, csv.excel)
        self.dialect = dialect
        self.reader: Any = Reader(f, dialect, **options)

    def __next__(self) -> dict[Any, Any]:
        charge_traversal((self.restkey, self.fieldnames))  # they are hashed for each row
        return super().__next__()


def _native_writer(**options: Any) -> Any:
    """Return a built-in writer whose `writerow` returns the line."""
    # In some Python versions, the line terminator affects which fields are quoted, so it is fixed here.
    return csv.writer(SimpleNamespace(write=str), lineterminator=_LINE_END, **options)


@lru_cache(maxsize=1)
def _shared_writer(options: tuple[Any, ...]) -> Any:
    """Return the built-in writer for these `_WRITING_OPTIONS`. It is shared because its first row allocates 128 KiB."""
    return _native_writer(**dict(zip(_WRITING_OPTIONS, options, strict=True)))


class Writer:
    """A metered `csv.writer`."""

    __slots__ = ("_end", "_moot_options", "_write")

    def __init__(self, csvfile: Any, /, dialect: str = "excel", **options: Any) -> None:
        chosen = _options(dialect, options)
        self._end: str = chosen.pop("lineterminator", _LINE_END)
        chosen.pop("skipinitialspace", None)  # it makes only some Python versions quote spaces
        self._write = guarded_method(csvfile, "write")
        checked = _native_writer(**chosen).dialect
        self._moot_options = tuple([getattr(checked, name) for name in _WRITING_OPTIONS])

    def writerow(self, row: Iterable[Any], /) -> Any:
        """Write one row."""
        texts = ["" if item is None else text_of(item) for item in list_of(row)]
        charge(1 + len(texts) + sum(map(len, texts)) // 2)
        charge_items(len(self._end))
        line = _shared_writer(self._moot_options).writerow(texts)
        return self._write(line.removesuffix(_LINE_END) + self._end)

    def writerows(self, rows: Iterable[Iterable[Any]], /) -> None:
        """Write several rows."""
        for row in rows:
            self.writerow(row)


class DictWriter:
    """A metered `csv.DictWriter`."""

    def __init__(
        self,
        f: Any,
        fieldnames: Iterable[Any],
        restval: Any = "",
        extrasaction: str = "raise",
        dialect: str = "excel",
        **options: Any,
    ) -> None:
        if extrasaction.lower() not in ("raise", "ignore"):
            raise ValueError(f"extrasaction ({extrasaction}) must be 'raise' or 'ignore'")
        self.fieldnames = list_of(fieldnames)
        self.restval = restval
        self.extrasaction = extrasaction
        self.writer = Writer(f, dialect, **options)

    def writeheader(self) -> Any:
        """Write the header row."""
        return self.writer.writerow(self.fieldnames)

    def writerow(self, rowdict: Mapping[Any, Any]) -> Any:
        """Write one row."""
        charge_traversal([*self.fieldnames, *affordable_list(rowdict)])  # they are hashed for each row
        if self.extrasaction.lower() == "raise":
            known = frozenset(self.fieldnames)
            unknown = [repr(name) for name in rowdict if name not in known]
            if unknown:
                raise ValueError(f"dict contains fields not in fieldnames: {', '.join(unknown)}")
        return self.writer.writerow([rowdict.get(name, self.restval) for name in self.fieldnames])

    def writerows(self, rowdicts: Iterable[Mapping[Any, Any]]) -> None:
        """Write several rows."""
        for row in rowdicts:
            self.writerow(row)


class StringIO(io.StringIO):
    """A metered `io.StringIO`."""

    def __init__(self, initial_value: str | None = "", newline: str | None = "\n") -> None:
        charge_items(len(initial_value or ""))
        super().__init__(initial_value, newline)

    def write(self, s: str, /) -> int:
        """Write text at the current position."""
        charge(1 + len(s) // ITEMS_PER_STEP)
        return super().write(s)

    def getvalue(self) -> str:
        """Return the entire contents."""
        return _charge_text(super().getvalue())

    def read(self, size: int | None = -1, /) -> str:
        """Read from the current position."""
        return _charge_text(super().read(size))

    def readline(self, size: int | None = -1, /) -> str:  # type: ignore[override]
        """Read one line from the current position."""
        return _charge_text(super().readline(size))  # type: ignore[arg-type]

    def __next__(self) -> str:  # type: ignore[override]
        return _charge_text(super().__next__())

    def seek(self, pos: int, whence: int = 0, /) -> int:
        """Move to a position. Raises ValueError for a position past the end, up to which Python would pad the text."""
        before = self.tell()
        if whence == 0 and pos > super().seek(0, 2):
            super().seek(before)
            raise ValueError("cannot seek past the end of the text")
        return super().seek(pos, whence)

    def truncate(self, pos: int | None = None, /) -> int:
        """Truncate the text. The position is unchanged, and Python pads the text up to it on the next write."""
        charge_items(self.tell())
        return super().truncate(pos)


def _charge_text(text: str) -> str:
    charge(1 + len(text) // ITEMS_PER_STEP)
    return text


CSV: Final[dict[str, object]] = {
    "DictReader": DictReader,
    "DictWriter": DictWriter,
    "Error": csv.Error,
    "QUOTE_ALL": csv.QUOTE_ALL,
    "QUOTE_MINIMAL": csv.QUOTE_MINIMAL,
    "QUOTE_NONE": csv.QUOTE_NONE,
    "reader": Reader,
    "writer": Writer,
}
IO: Final[dict[str, object]] = {"StringIO": StringIO}
