"""The input and output forms of a record.

An input may omit fields that have a default, whereas an output has every field except the hidden ones. A record that is used in
both directions may therefore need two types.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any

from cluster.errors import TooLarge
from cluster.tools.stubs.names import Names, Schema, arguments_of, is_blob


class Records:
    """The generated type names for the records of a schema. Raises TooLarge if it also defines tuples.

    seen, sent: the name of each record's output and input type. Most records use one type for both.
    returned: the records whose output form is also a valid input, although the two types differ.
    """

    def __init__(self, schema: Schema, names: Names) -> None:
        self._definitions: dict[str, Schema] = schema["$defs"]
        if any("properties" not in each for each in self._definitions.values()):
            message = f"{schema['document']} repeats its tuples too often for a generated client: use frozen dataclasses"
            raise TooLarge(message, limit="repeated_items_max")

        handlers = [schema["construct"], *schema["channels"].values(), *schema["answers"].values()]
        sent = self._reachable_records([*(each["parameters"] for each in handlers), *arguments_of(schema).values()], sent=True)
        views = [{key: part for key, part in view.items() if key != "arguments"} for view in schema["views"].values()]
        shown = [schema[part] for part in ("fields", "presence", "events", "refusals")]
        seen = self._reachable_records([*(each["result"] for each in handlers), *views, *shown], sent=False)
        two = sent & seen & self._with_users(name for name in self._definitions if self._differs(name))
        self._only_sent = sent - seen
        self.seen = {name: names.take(name) for name in self._definitions}
        self.sent = {name: names.take(f"{name}Input") if name in two else own for name, own in self.seen.items()}
        self.returned = two - self._with_users(name for name in self._definitions if self._lacks(name))

    def names(self) -> set[str]:
        """Return the names of all record types."""
        return {*self.seen.values(), *self.sent.values()}

    def have_two_types(self, schema: Schema) -> bool:
        """Whether the schema references a record that has separate input and output types."""
        return any(self.seen[name] != self.sent[name] for name in _named_in(schema))

    def forms(self) -> Iterator[tuple[str, bool, dict[str, tuple[Schema, bool]]]]:
        """Yield each type to generate as (name, is input, fields). Each field has a schema and a flag for whether it is
        required.
        """
        for name, own in self.seen.items():
            if name not in self._only_sent:
                yield own, False, self._members(name, sent=False)
            if name in self._only_sent or self.sent[name] != own:
                yield self.sent[name], True, self._members(name, sent=True)

    def _members(self, name: str, *, sent: bool) -> dict[str, tuple[Schema, bool]]:
        record = self._definitions[name]
        members = record["properties"].items()
        if sent:
            return {each: (kind, each in record["required"]) for each, kind in members}
        return {each: (kind, "visible" not in kind) for each, kind in members if kind.get("visible") != "private"}

    def _differs(self, name: str) -> bool:
        members = self._members(name, sent=True).values()
        return any(not required or "visible" in kind or _has_blob(kind) for kind, required in members)

    def _lacks(self, name: str) -> bool:
        """Whether the record's output form is missing data that its input form requires."""
        members = self._members(name, sent=True).values()
        return any((required and "visible" in kind) or _has_blob(kind) for kind, required in members)

    def _reachable_records(self, parts: object, *, sent: bool) -> set[str]:
        """Return the records that these parts of the schema reference, directly or transitively."""
        inside = {name: _named_in([kind for kind, _ in self._members(name, sent=sent).values()]) for name in self._definitions}
        return _closure(_named_in(parts), inside)

    def _with_users(self, names: Iterable[str]) -> set[str]:
        """Return these records and all records that contain them, directly or transitively."""
        inside = {name: _named_in(record["properties"]) for name, record in self._definitions.items()}
        return _closure(names, {name: {user for user, used in inside.items() if name in used} for name in inside})


def used_part(schema: Schema) -> Schema:
    """Return a schema without its requests and queries, and without the definitions that only they use.

    Generated clients have no types for those, so they must neither take a name nor count as repeated tuples.
    """
    kept = {key: part for key, part in schema.items() if key not in ("requests", "queries", "$defs")}
    used = _closure(_named_in(kept), {name: _named_in(each) for name, each in schema["$defs"].items()})
    return kept | {"$defs": {name: each for name, each in schema["$defs"].items() if name in used}}


def _closure(names: Iterable[str], following: Mapping[str, Collection[str]]) -> set[str]:
    found: set[str] = set()
    pending = list(names)
    while pending:
        name = pending.pop()
        if name not in found:
            found.add(name)
            pending += following[name]
    return found


def _within(schema: Any) -> Iterator[Schema]:
    """Yield a schema and all schemas nested in it."""
    if isinstance(schema, dict):
        yield schema
        for part in schema.values():
            yield from _within(part)
    elif isinstance(schema, list):
        for part in schema:
            yield from _within(part)


def _named_in(schema: object) -> set[str]:
    return {part["$ref"].rpartition("/")[2] for part in _within(schema) if "$ref" in part}


def _has_blob(schema: object) -> bool:
    return any(map(is_blob, _within(schema)))
