"""Name allocation and schema helpers that both generators share."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

Schema = dict[str, Any]


class Names:
    """An allocator of unique identifiers within one scope of generated code.

    taken: the names that the language or the generated file already uses.
    """

    def __init__(self, taken: Iterable[str]) -> None:
        self._taken = set(taken)

    def take(self, wanted: str) -> str:
        """Allocate `wanted`, adding the lowest numeric suffix that makes it unique if it is taken."""
        name = wanted
        number = 1
        while name in self._taken:
            number += 1
            name = f"{wanted}{number}"
        self._taken.add(name)
        return name


def giving_way(own: Iterable[str], schema: Schema, members: Iterable[str] = ()) -> dict[str, str]:
    """Map the generator's own names to local names, adding an underscore to any that the author uses for a class or member."""
    authors = {schema["document"], *schema["$defs"], *schema["refusals"], *_enums_in(schema), *members}
    free = Names({*own, *authors})
    return {name: free.take(f"{name}_") if name in authors else name for name in own}


def _enums_in(schema: Any) -> set[str]:
    parts = schema.values() if isinstance(schema, dict) else schema if isinstance(schema, list) else ()
    found = {schema["className"]} if isinstance(schema, dict) and isinstance(schema.get("className"), str) else set()
    return found.union(*map(_enums_in, parts))


def pascal(name: str) -> str:
    """Convert a name to PascalCase: `last_move` becomes `LastMove`."""
    return "".join(part[:1].upper() + part[1:] for part in name.split("_") if part) or "Value"


def optional(schema: Schema) -> Schema | None:
    """Return the inner schema of a nullable type, or None if the type is not nullable."""
    options = schema.get("anyOf", ())
    if len(options) == 2 and options[1] == {"type": "null"}:
        inner: Schema = options[0]
        return inner
    return None


def is_integer(schema: Schema) -> bool:
    """Whether the schema is a 64-bit integer, which JSON encodes as a string if a number would lose precision."""
    return schema.get("type") == "integer" or any(each.get("type") == "integer" for each in schema.get("anyOf", ()))


def is_integer_text(schema: Schema) -> bool:
    """Whether the schema is an integer encoded as a string, as integer object keys are."""
    return str(schema.get("pattern", "")).startswith("^-?(0|[1-9]")


def is_blob(schema: Schema) -> bool:
    """Whether the schema is a blob, which carries bytes in parameters and a hash in views."""
    return schema.get("format") == "blob"


def arguments_of(schema: Schema) -> dict[str, Schema]:
    """Return the argument schema of each parameterized view and each windowed table."""
    windows = {name: part["arguments"] for name, part in schema["fields"].items() if "arguments" in part}
    views = {name: part["arguments"] for name, part in schema["views"].items() if part.get("arguments", {}).get("properties")}
    return {**views, **{name: {"properties": window, "required": []} for name, window in windows.items()}}


class Enums:
    """A registry of generated enum types.

    Each is named after its Enum class or, if it has none, after the first field that uses it.
    """

    def __init__(self, names: Names) -> None:
        self._names = names
        self.found: dict[tuple[str, tuple[tuple[type, object], ...]], str] = {}

    def name_of(self, schema: Schema, member: str) -> str:
        """Return the type name for an enum schema. A `Literal` has no class name, so it is named after its member."""
        of = schema.get("className", "")
        key = (of, tuple((type(value), value) for value in schema["enum"]))
        if key not in self.found:
            self.found[key] = self._names.take(of or pascal(member))
        return self.found[key]

    def values(self) -> Iterable[tuple[str, list[Any]]]:
        """Return the (name, values) pairs in the order of registration."""
        return [(name, [value for _, value in values]) for (_, values), name in self.found.items()]


def window_members(window: Schema) -> dict[str, tuple[Schema, bool]]:
    """Return the schema of each member of a window, and whether it is required. Each pattern matches exactly one name."""
    matched = {pattern.strip("^$"): kind for pattern, kind in window.get("patternProperties", {}).items()}
    return {name: (kind, name in window["required"]) for name, kind in (window["properties"] | matched).items()}


def view_members(schema: Schema) -> dict[str, tuple[Schema, bool]]:
    """Return the schema of each member of a view, and whether it is required.

    A computed view is omitted if it fails, and reads return no presence.
    """
    fields = {name: (kind, kind["visible"] == "public") for name, kind in schema["fields"].items()}
    presence = {name: {"type": "object", "additionalProperties": kind} for name, kind in schema["presence"].items()}
    return fields | {name: (kind, False) for name, kind in (schema["views"] | presence | schema["errors"]).items()}
