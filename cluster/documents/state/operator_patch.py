"""Applies a JSON Patch to the state as tracked writes, so that an operator can repair a document.

The operations are those of patch.py (add, replace, remove, splice), plus `test` from RFC 6902. Like a handler's writes, every
operation is validated against the declared types, so undeclared fields and invalid values are rejected.

    {"op": "replace", "path": "/title", "value": "tea"}              a field; fields are never added or removed
    {"op": "add", "path": "/members/-", "value": "ann@acme"}         the end of a list or an OrderedSet
    {"op": "remove", "path": "/bids/ann@acme"}                       an entry of a dict, a list, an OrderedSet or a Table
    {"op": "add", "path": "/notes/-", "value": {...}}                a row of a Table without a key; its id is generated

Invariant: every write goes through the journal, so a rollback restores the previous state byte for byte. Hidden fields are
unreachable.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from cluster.documents.meter import METER
from cluster.documents.state.node import Node
from cluster.documents.state.patches.patch import Patch, same, steps_of
from cluster.documents.state.root import StateRoot
from cluster.documents.state.types import StateType
from cluster.documents.state.values.dicts import Dict
from cluster.documents.state.values.lists import List
from cluster.documents.state.values.record import Record, record_type_of
from cluster.documents.state.values.sets import OrderedSet
from cluster.documents.state.values.table import Table
from cluster.documents.state.values.text import Text
from cluster.documents.stored_formats.rules import REPAIR_EQUALITY

OPERATIONS_MAX: Final = 1000
"""The maximum number of operations in one patch."""
ROW_ID_DIGITS: Final = 16
HEXADECIMAL: Final = frozenset("0123456789abcdef")
END: Final = "-"
"""The path step after the last element of an array. In a Table without a key, it denotes a row with a new id."""

_MEMBERS: Final = {
    "add": frozenset(("op", "path", "value")),
    "replace": frozenset(("op", "path", "value")),
    "test": frozenset(("op", "path", "value")),
    "remove": frozenset(("op", "path")),
    "splice": frozenset(("op", "path", "at", "delete", "insert")),
}

PUT: Final = "put"
"""An upsert operation for WebAssembly programs (wasm/programs.py): adds a row, or replaces the row with the same name."""


def check_operations(patch: object, *, puts: bool = False, most: int = OPERATIONS_MAX) -> None:
    """Raise ValueError unless `patch` is a well-formed list of operations, regardless of state. `puts` allows `PUT`."""
    if not isinstance(patch, list):
        raise ValueError("a patch must be a list of operations")
    if len(patch) > most:
        raise ValueError(f"a patch can have at most {most} operations, got {len(patch)}")

    for index, operation in enumerate(patch):
        if not isinstance(operation, dict) or not isinstance(operation.get("op"), str):
            raise ValueError(f"operation {index} must be an object with `op` and `path`")
        wanted = _MEMBERS.get("replace" if puts and operation["op"] == PUT else operation["op"])
        if wanted is None:
            raise ValueError(f"operation {index}: unknown op {operation['op']!r}; expected one of {', '.join(_MEMBERS)}")
        if operation.keys() != wanted:
            raise ValueError(f"operation {index}: {operation['op']} must have exactly the members {', '.join(sorted(wanted))}")
        if not isinstance(operation["path"], str) or not operation["path"].startswith("/"):
            raise ValueError(f"operation {index}: the path must start with /")


def write_scalars(root: StateRoot, patch: Patch) -> bool:
    """A fast path for `check_operations` and `write_operations`, for a patch that only sets top-level fields to scalars.

    Returns False, without writing anything, if the patch does anything else or is malformed.
    """
    if len(patch) > OPERATIONS_MAX:
        return False

    fields = []
    for operation in patch:
        path = operation.get("path")
        if operation.get("op") not in ("replace", "add") or path.__class__ is not str:
            return False
        if len(operation) != 3 or "value" not in operation:
            return False
        field = root.spec_of(path[1:]) if path[:1] == "/" else None
        if field is None or not field.type.leaf or field.name[0] == "-":
            return False
        fields.append(field)

    index = 0
    try:
        for field in fields:
            root.set(field.name, field.type.from_json(patch[index]["value"]))
            index += 1
    except (TypeError, ValueError, LookupError, ArithmeticError) as error:
        raise _misfit(index, patch[index], error) from None
    return True


def write_operations(root: StateRoot, patch: Patch) -> None:
    """Apply a validated patch in order. A command must be running on the root's journal.

    Raises a ValueError that identifies the failing operation. The caller must then roll back.
    """
    for index, operation in enumerate(patch):
        try:
            _write(root, steps_of(operation["path"]), operation)
        except (TypeError, ValueError, LookupError, ArithmeticError) as error:
            raise _misfit(index, operation, error) from None


def _misfit(index: int, operation: dict[str, Any], error: Exception) -> ValueError:
    what = f"{error} does not exist" if isinstance(error, KeyError) else str(error)
    return ValueError(f"operation {index} ({operation['op']} {operation['path']}): {what}")


def _write(root: StateRoot, steps: list[str], operation: dict[str, Any]) -> None:
    field = steps[0]
    if field.startswith("-") or field not in root.names():
        raise ValueError(f"the document has no field {field!r}")

    holder: Any = root
    for step in steps[:-1]:
        holder = _inside(holder, step)

    name = operation["op"]
    step = steps[-1]
    if name == "test":
        _test(holder, step, operation["value"])
    elif name == "splice":
        text = _inside(holder, step)
        if not isinstance(text, Text):
            raise TypeError("only a Text can be spliced")
        text.splice(operation["at"], operation["delete"], operation["insert"])
    elif name == "remove":
        _remove(holder, step)
    elif isinstance(holder, List | OrderedSet) and name == "add":
        _insert(holder, step, operation["value"])
    else:
        _put(holder, step, operation["value"], new=None if name == PUT else name == "add")


# Resolving paths


def _inside(holder: Any, step: str) -> Any:
    """Return the child of `holder` at `step`. Raises KeyError, IndexError, TypeError or ValueError if there is none."""
    if isinstance(holder, StateRoot):
        if not holder.is_set(step):
            raise KeyError(step)
        return holder.get(step)
    if isinstance(holder, Record):
        _field_of(holder, step)
        return getattr(holder, step)
    if isinstance(holder, Table):
        return holder[_row_name(holder, step)]
    if isinstance(holder, Dict):
        return holder[holder._type.key.from_wire_key(step)]
    if isinstance(holder, List):
        return holder[_index(step, len(holder))]
    if isinstance(holder, OrderedSet):
        return list(holder)[_index(step, len(holder))]
    raise TypeError("the path points inside a value that can only be replaced as a whole")


def _type_at(holder: Any, step: str) -> StateType:
    """Return the declared type of the child of `holder` at `step`, whether or not the child exists."""
    if isinstance(holder, StateRoot):
        return holder.type_of(step)
    if isinstance(holder, Record):
        return _field_of(holder, step)
    if isinstance(holder, Table):
        return holder._type.row
    if isinstance(holder, Dict):
        return holder._type.value
    if isinstance(holder, List | OrderedSet) and holder._type is not None:
        return holder._type.item
    raise TypeError("the path points inside a value that can only be replaced as a whole")


def _field_of(record: Record, name: str) -> StateType:
    record_type = record_type_of(type(record))
    if name not in record_type.fields:
        raise KeyError(name)
    return record_type.fields[name]


def _row_name(table: Table[Any], step: str) -> Any:
    if table._key_field is not None:
        return table._type.name_type.from_wire_key(step)
    if len(step) != ROW_ID_DIGITS or not HEXADECIMAL.issuperset(step):
        raise ValueError(f"a row id must have {ROW_ID_DIGITS} hexadecimal digits")
    return int(step, 16)


def _index(step: str, size: int) -> int:
    if not step.isascii() or not step.isdigit() or (len(step) > 1 and step[0] == "0"):
        raise ValueError(f"{step!r} is not a valid array index")
    if int(step) >= size:
        raise IndexError(f"index {step} is out of range for an array of length {size}")
    return int(step)


# Applying operations


def _test(holder: Any, step: str, value: Any) -> None:
    """Apply `test`. The error omits the actual value, because more users may be able to read the error than the state."""
    found = _type_at(holder, step).to_json(_inside(holder, step))
    if not (_equal if METER.semantics >= REPAIR_EQUALITY else same)(found, value):
        raise ValueError("the `test` operation failed: the current value is different")


def _equal(one: Any, other: Any) -> bool:
    """Return whether two JSON values are equal under RFC 6902: 5 equals 5.0, and true does not equal 1."""
    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(_equal(value, other[name]) for name, value in one.items())
    if isinstance(one, list) and isinstance(other, list):
        return len(one) == len(other) and all(map(_equal, one, other))
    return isinstance(one, bool) is isinstance(other, bool) and bool(one == other)


def _remove(holder: Any, step: str) -> None:
    if isinstance(holder, StateRoot | Record):
        raise TypeError("a declared field cannot be removed, only replaced")
    present = _inside(holder, step)
    if isinstance(holder, Table):
        holder.remove(present)
    elif isinstance(holder, Dict):
        del holder[holder._type.key.from_wire_key(step)]
    elif isinstance(holder, OrderedSet):
        holder.discard(present)
    else:
        del holder[_index(step, len(holder))]


def _insert(holder: List[Any] | OrderedSet[Any], step: str, value: Any) -> None:
    size = len(holder)
    at = size if step == END else _index(step, size + 1)
    item = _type_at(holder, step).from_json(value)
    if isinstance(holder, List):
        holder.insert(at, item)
    elif at != size:
        raise ValueError(f"values can only be added at the end of an OrderedSet: use /{END}")
    elif item in holder:
        raise ValueError("the OrderedSet already contains this value")
    else:
        holder.add(item)


def _put(holder: Any, step: str, value: Any, *, new: bool | None) -> None:
    """Add (`new` is True), replace (False) or upsert (None) the value at a step.

    As in RFC 6902, `add` may replace an existing value, except for a row.
    """
    if isinstance(holder, Table):
        _put_row(holder, step, value, new=new)
        return
    if isinstance(holder, OrderedSet):
        raise TypeError("cannot replace a value of an OrderedSet: remove it and add the new one")

    wanted = _type_at(holder, step)
    present = None if new is not False and isinstance(holder, Dict) else _present(holder, step)
    if isinstance(present, Table):
        _refill(present, value)
    elif isinstance(present, Text) and isinstance(value, str):
        if str(present) != value:  # applied as a splice, so that edits in flight are transformed against it
            present.splice(0, len(present), value)
    elif isinstance(holder, StateRoot):
        holder.set(step, wanted.from_json(value))
    elif isinstance(holder, Record):
        setattr(holder, step, wanted.from_json(value))
    elif isinstance(holder, Dict):
        holder.put(holder._type.key.from_wire_key(step), wanted.from_json(value))
    else:
        holder[_index(step, len(holder))] = wanted.from_json(value)


def _present(holder: Any, step: str) -> Node | None:
    """Return the value to be replaced if it is mutable, or else None. A top-level field may not be set yet."""
    if isinstance(holder, StateRoot) and not holder.is_set(step):
        return None
    found = _inside(holder, step)
    return found if isinstance(found, Node) else None


def _put_row(table: Table[Any], step: str, value: Any, *, new: bool | None) -> None:
    row = table._type.row.from_json(value)
    if step == END and table._key_field is None:
        table.put(row)
        return

    name = _row_name(table, step)
    if table._key_field is not None and row.__dict__[table._key_field] != name:
        raise ValueError(f"the row's key field {table._key_field!r} does not match the key in the path")
    if new is None:
        new = name not in table
    elif new is (name in table):
        raise ValueError("the row already exists" if new else "the row does not exist")

    if table._key_field is not None:
        table.put(row)
    elif new:
        _with_id(table, name, lambda: table.put(row))
    else:
        table._overwrite(table[name], row, table._writing())


def _with_id(table: Table[Any], name: int, put: Callable[[], object]) -> None:
    """Insert a row into a Table without a key, using the given id instead of a generated one."""
    journal = table._writing()
    assert journal is not None, "the table is the document's"
    drawing = journal.new_id
    journal.new_id = lambda: name
    try:
        put()
    finally:
        journal.new_id = drawing


def is_keyless_table(value: Any) -> bool:
    """Return whether a value is a Table whose rows have generated ids."""
    return isinstance(value, Table) and value._key_field is None


def copy_rows(source: Table[Any], table: Table[Any]) -> None:
    """Replace the rows of a Table without a key with copies of another's, which keep their ids."""
    table.clear()
    for name, row in source._items.items():
        _with_id(table, name, partial(table.put, table._type.row.admit(row)))


def _refill(table: Table[Any], value: Any) -> None:
    """Replace all rows."""
    if not isinstance(value, dict):
        raise TypeError("a Table must be given as an object that maps row names to rows")
    if len(table):
        table.clear()
    for name, row in value.items():
        _put_row(table, name, row, new=True)
