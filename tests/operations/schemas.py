"""Generated versions of a document class, which rename, widen, add, remove and convert its fields and those of its records.

A `Field` keeps its identity across versions, whatever its name. That identity, and not `was=`, tells the model where a value
belongs. A conversion appends a mark to the values of a field, so a value shows how often it was converted.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from random import Random

NAMES = {
    "Sheet": ("alpha", "beta", "gamma", "delta"),
    "Item": ("red", "green", "blue", "gray"),
    "container": ("items", "rows", "entries"),
}
"""The names for each kind of field. They are few, so that versions reuse them."""
AMOUNTS = {"Sheet": ("amount", "total"), "Item": ("price", "cost")}
"""The names of the fields that hooks convert. Every version has one of each kind."""
MARK = "!"
ROWS = ("x", "y")
CONTAINERS = {
    "dict": ("dict[str, Item]", [], "self.{}[row] = Item(row)", "self.{}[row]"),
    "table": ("Table[Item]", ['key="key"'], "self.{}.put(Item(row))", "self.{}[row]"),
    "list": ("list[Item]", [], "self.{}.append(Item(row))", "self.{}[ROWS.index(row)]"),
}
"""For each container of records: its type, its options, and the code that adds and finds a record."""

SOURCE = """
from moot import Before, Command, Document, Principal, Record, Refused, Table, field, on, read

ROWS = {rows}

class Item(Record):
    key: str
{record_fields}

class Sheet(Document, version={number}, on_missing="create"):
{document_fields}

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.authority == "acme"

    @on.construct
    def begin(self, ctx: Command, refuse: bool = False) -> None:
        if refuse:
            raise Refused("the caller asked for a refusal")
        for row in ROWS:
            {add_row}

    @on.delete
    def may_delete(self, ctx: Command) -> bool:
        return True

    @on.message
    def put(self, ctx: Command, name: str, row: str, value: str) -> None:
{assignments}
        raise Refused("no such field")
{hooks}"""
ASSIGNMENT = """        if name == "{name}":
            {owner}.{name} = value and value + "{marks}"
            return"""
HOOK = """
    @on.upgrade(since={since}{options})
    def convert_{name}(self, ctx: Command, before: Before) -> {result}:
        {body}
"""


@dataclass(eq=False)
class Field:
    """A field of the document or of its records.

    kind: a key of `NAMES`.
    names: every name that it has had in any version.
    is_recovered: whether a version has brought it back under a new name after its removal.
    is_amount: whether it is one of `AMOUNTS`.
    """

    kind: str
    names: set[str] = field(default_factory=set)
    is_recovered: bool = False
    is_amount: bool = False

    @property
    def slots(self) -> list[Slot]:
        """The places of its values in one document."""
        return [(self, row) for row in {"Sheet": ("",), "Item": ROWS, "container": ()}[self.kind]]


Slot = tuple[Field, str]
"""The place of a value: a field, and the key of its record or the empty string."""


@dataclass(eq=False)
class Version:
    """One version of the class.

    was: the `was=` option of the fields that have one.
    wide: the fields whose type is `str | None`. Their names are unique, and later versions keep them.
    marks: how often the values of each amount have been converted.
    by_record: whether a hook for records converts their amounts, instead of the document's hook.
    """

    number: int
    parent: Version | None
    container: str
    names: dict[Field, str]
    was: dict[Field, str]
    wide: frozenset[Field] = frozenset()
    marks: Counter[Field] = field(default_factory=Counter)
    by_record: bool = False

    @property
    def converted(self) -> list[Field]:
        """The fields that its hooks convert."""
        return [] if self.parent is None else list(self.marks - self.parent.marks)

    @property
    def slots(self) -> list[Slot]:
        return [slot for each in self.names for slot in each.slots]

    def of_kind(self, kind: str) -> list[Field]:
        return [each for each in self.names if each.kind == kind]

    def editable(self, kind: str) -> list[Field]:
        return [each for each in self.of_kind(kind) if each not in self.wide and not each.is_amount]

    def holds(self, each: Field, written_by: Version) -> bool:
        """Whether this version has a place for the values that another version gives a field."""
        return each in self.names and (each in self.wide or each not in written_by.wide)

    def removed_as(self, name: str) -> Field | None:
        """Return the last field that had a name in an ancestor, unless it was renamed instead of removed."""
        if self.parent is None:
            return None
        for each, earlier in self.parent.names.items():
            if earlier == name:
                return None if each in self.names else each
        return self.parent.removed_as(name)

    def values_in(self, view) -> dict[Slot, str]:
        """Return the values in a view of a document that runs this version."""
        assert set(view) == {name for each, name in self.names.items() if each.kind != "Item"}, f"{view} is not of {self}"
        rows = view[self.names[self.of_kind("container")[0]]]
        owners = {"": view} | {row["key"]: row for row in (rows if self.container == "list" else rows.values())}
        assert set(owners) == {"", *ROWS}, f"{view} has lost records"
        shown = {(each, row): owners[row][self.names[each]] for each, row in self.slots}
        for (each, _), value in shown.items():
            wanted = self.marks[each]
            assert not value or value.count(MARK) == wanted, f"{self} expects {wanted} conversions, but reads {value!r}"
        return {slot: value.rstrip(MARK) for slot, value in shown.items()}

    def source(self) -> str:
        annotation, options, add_row, find_row = CONTAINERS[self.container]
        (container,) = self.of_kind("container")
        rows = self.names[container]
        owners = {"Sheet": "self", "Item": find_row.format(rows)}
        texts = [self._declaration(each, "str", "field.public", ['""']) for each in self.of_kind("Sheet")]
        return SOURCE.format(
            rows=ROWS,
            number=self.number,
            record_fields="\n".join(self._declaration(each, "str", "field.public", ['""']) for each in self.of_kind("Item")),
            document_fields="\n".join([*texts, self._declaration(container, annotation, "field.public", options)]),
            add_row=add_row.format(rows),
            assignments="\n".join(
                ASSIGNMENT.format(name=name, owner=owners[each.kind], marks=MARK * self.marks[each])
                for each, name in self.names.items()
                if each is not container
            ),
            hooks="".join(self._hooks(find_row.format(rows))),
        )

    def _hooks(self, find_row: str) -> Iterator[str]:
        """Yield the source of the hooks that convert the amounts of the parent."""
        lines = []
        for each in self.converted:
            name = self.names[each]
            old = _converting(f"before.{self.parent.names[each]}")
            if each.kind == "Sheet":
                lines.append(f"self.{name} = {old}")
            elif not self.by_record:
                lines += ["for row in ROWS:", f"    {find_row}.{name} = {_converting(f'{find_row}.{name}')}"]
            else:
                given = {self.names[one]: f"before.{self.parent.names[one]}" for one in self.of_kind("Item")} | {name: old}
                body = f"return Item(before.key, {', '.join(map('='.join, given.items()))})"
                yield HOOK.format(since=self.parent.number, options=", record=Item", name="item", result="Item", body=body)
        if lines:
            yield HOOK.format(since=self.parent.number, options="", name="sheet", result="None", body="\n        ".join(lines))

    def _declaration(self, declared: Field, annotation: str, function: str, options: list[str]) -> str:
        was = [f'was="{self.was[declared]}"'] if declared in self.was else []
        if declared in self.wide:
            annotation += " | None"
        return f"    {self.names[declared]}: {annotation} = {function}({', '.join([*options, *was])})"

    def __str__(self) -> str:
        fields = [f"{name}(was {self.was[each]})" if each in self.was else name for each, name in self.names.items()]
        fields += [f"converts {self.names[each]}" for each in self.converted]
        return f"v{self.number} {{{', '.join(fields)}}}"


class Author:
    """Writes the versions of one class."""

    def __init__(self, random: Random) -> None:
        self._random = random
        names = {Field(kind, {name}): name for kind, pool in NAMES.items() for name in pool[: len(pool) // 2]}
        names |= {Field(kind, {pool[0]}, is_amount=True): pool[0] for kind, pool in AMOUNTS.items()}
        self.versions = [Version(1, None, random.choice(list(CONTAINERS)), names, {})]

    def successor(self, parent: Version) -> Version:
        """Return a new version that differs from `parent` by a few edits, none of which needs a hook."""
        random = self._random
        kept_was = {each: was for each, was in parent.was.items() if random.random() < 0.5}
        version = self._child(parent, dict(parent.names), kept_was)
        for kind in random.sample(list(NAMES), random.randint(1, len(NAMES))):
            for edit in random.choices(
                [self._rename, self._swap, self._remove, self._add, self._widen], [3, 1, 2, 2, 1], k=random.randint(1, 2)
            ):
                edit(version, kind)

        for each, name in version.names.items():
            if parent.names.get(each, name) != name:
                version.was[each] = parent.names[each]
        return self._keep(version) if _is_expressible(version) else self.successor(parent)

    def conversion(self, parent: Version) -> Version:
        """Return a new version whose hooks convert amounts in place. It may also rename them, and edit other fields."""
        random = self._random
        by_record = random.random() < 0.3
        version = self.unchanged(parent) if by_record else self.successor(parent)
        version.by_record = by_record
        for each in random.sample([each for each in parent.names if each.is_amount], random.randint(1, len(AMOUNTS))):
            version.marks[each] += 1
            if random.random() < 0.4:
                version.was[each] = parent.names[each]
                (version.names[each],) = set(AMOUNTS[each.kind]) - {parent.names[each]}
                each.names.add(version.names[each])
        return version

    def unchanged(self, parent: Version) -> Version:
        """Return a new version that has the fields of `parent`, and no hooks."""
        return self._keep(self._child(parent, dict(parent.names), {}))

    def fix(self, withdrawn: Version) -> Version:
        """Return a new version that keeps the fields and the hooks of a withdrawn one."""
        return self._keep(replace(withdrawn, number=len(self.versions) + 1))

    def recovery(self, parent: Version) -> Version | None:
        """Return a new version that declares a field that `parent` has removed, under a new name and with `was=`."""
        used = parent.names.values()
        declared = {each for version in self.versions if version.number >= parent.number for each in version.names}
        for removed, was in parent.parent.names.items() if parent.parent else ():
            free = [name for name in NAMES[removed.kind] if name != was and name not in used]
            if removed not in declared and was not in used and free:
                names = parent.names | {removed: self._random.choice(free)}
                removed.is_recovered = True
                return self._keep(self._child(parent, names, {removed: was}))
        return None

    def _child(self, parent: Version, names: dict[Field, str], was: dict[Field, str]) -> Version:
        return Version(len(self.versions) + 1, parent, parent.container, names, was, parent.wide, parent.marks.copy())

    def _keep(self, version: Version) -> Version:
        for each, name in version.names.items():
            each.names.add(name)
        self.versions.append(version)
        return version

    def _rename(self, version: Version, kind: str) -> None:
        inherited = [each for each in version.editable(kind) if each in version.parent.names]
        free = [name for name in NAMES[kind] if name not in version.names.values()]
        if inherited and free:
            version.names[self._random.choice(inherited)] = self._random.choice(free)

    def _widen(self, version: Version, kind: str) -> None:
        inherited = [each for each in version.editable(kind) if each in version.parent.names]
        if inherited and kind != "container":
            widened = self._random.choice(inherited)
            version.names[widened] = f"wide_{version.names[widened]}_{version.number}_{len(version.wide)}"
            version.wide |= {widened}

    def _swap(self, version: Version, kind: str) -> None:
        inherited = [each for each in version.editable(kind) if each in version.parent.names]
        if len(inherited) > 1:
            one, other = self._random.sample(inherited, 2)
            version.names |= {one: version.names[other], other: version.names[one]}

    def _remove(self, version: Version, kind: str) -> None:
        if len(fields := version.editable(kind)) > 1:
            removed = self._random.choice(fields)
            del version.names[removed]
            version.was.pop(removed, None)

    def _add(self, version: Version, kind: str) -> None:
        """Add a field. If the last field with its name was removed, it is that field again, as `restore-fields` assumes."""
        used = {*version.names.values(), *version.parent.names.values()}
        free = [name for name in NAMES[kind] if name not in used]
        if kind == "container" or not free:
            return
        name = self._random.choice(free)
        added = version.parent.removed_as(name) or Field(kind)
        if added not in version.names and added not in version.parent.names:
            version.names[added] = name


def _converting(value: str) -> str:
    return f'{value} and {value} + "{MARK}"'


def _is_expressible(version: Version) -> bool:
    """Whether `was=` can say where each field comes from. Repeating an option of the parent says nothing new."""
    parent = version.parent
    said = {(parent.names[each], was) for each, was in parent.was.items()}
    for each, was in version.was.items():
        is_renamed = version.names[each] != parent.names[each]
        if is_renamed and (version.names[each], was) in said:
            return False
    return True
