"""The format of the patches that viewers receive: JSON Patch (RFC 6902), extended with a splice operation for text.

A view is an object {field: JSON}. In a patch:
- a list or OrderedSet is an array, whose elements are addressed by their index at the time of the operation;
- a dict is an object keyed by wire key, and a Table is one keyed by row name (the key, or the row id as 16 hex digits);
- a record is an object;
- a Text is a string, changed by {"op": "splice", "path", "at", "delete", "insert"} with offsets in code points.

Operations are applied in order. An `add` to an object appends the member, unless it lists the `order` of all members.
`differences.py` and `trace.py` build patches; this module applies them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

Patch = list[dict[str, Any]]

encode = msgspec.json.Encoder().encode


def pointer(path: Sequence[str | int]) -> str:
    """Return the JSON Pointer (RFC 6901) of a path."""
    unescaped = "/%s" * len(path) % tuple(path)
    if "~" not in unescaped and unescaped.count("/") == len(path):
        return unescaped
    return "".join(f"/{str(step).replace('~', '~0').replace('/', '~1')}" for step in path)


def steps_of(pointed: str) -> list[str]:
    """Return the steps of a JSON Pointer. Raises ValueError."""
    if pointed and not pointed.startswith("/"):
        raise ValueError(f"{pointed!r} is not a JSON Pointer")
    return [step.replace("~1", "/").replace("~0", "~") for step in pointed.split("/")[1:]]


def apply_patch(view: Any, patch: Patch) -> Any:
    """Return the view after `patch`. Raises ValueError if the patch does not apply.

    The given view is not modified; the result shares the parts that the patch does not touch.
    """
    holder = {"": view}
    owned: dict[int, Any] = {id(holder): holder}
    for operation in patch:
        try:
            _apply(holder, ["", *steps_of(operation["path"])], operation, owned)
        except (KeyError, IndexError, TypeError) as error:
            raise ValueError(f"the operation {operation!r} cannot be applied to the view") from error
    return holder[""]


def _apply(holder: Any, steps: list[str], operation: dict[str, Any], owned: dict[int, Any]) -> None:
    parent = holder
    for step in steps[:-1]:
        key: Any = step
        if isinstance(parent, list):
            key = _index(parent, step, False)
        child = parent[key]
        if id(child) not in owned:
            if isinstance(child, list | dict):
                child = child.copy()
            owned[id(child)] = child
            parent[key] = child
        parent = child

    name = operation["op"]
    last: Any = steps[-1]
    if isinstance(parent, list):
        last = _index(parent, last, name == "add")
    if not isinstance(parent, list | dict):
        raise TypeError("the path points inside a scalar value")

    if name == "splice":
        text = parent[last]
        at = operation["at"]
        delete = operation["delete"]
        if not isinstance(text, str) or not 0 <= at <= at + delete <= len(text):
            raise IndexError("the splice is out of range for the text")
        parent[last] = text[:at] + operation["insert"] + text[at + delete :]
    elif name == "remove":
        del parent[last]
    elif name == "add" and isinstance(parent, list):
        parent.insert(last, operation["value"])
    elif name == "add":
        parent[last] = operation["value"]
        for each in operation.get("order", ()):
            parent[each] = parent.pop(each)
    elif name == "replace":
        parent[last]  # raises if the member does not exist
        parent[last] = operation["value"]
    else:
        raise TypeError(f"unknown operation {name!r}")


def _index(array: list[Any], step: str, append: bool) -> int:
    if append and step == "-":
        return len(array)
    if not step.isascii() or not step.isdigit() or (len(step) > 1 and step[0] == "0"):
        raise TypeError(f"{step!r} is not a valid array index")
    index = int(step)
    index_max = len(array) if append else len(array) - 1
    if index > index_max:
        raise IndexError(f"index {index} is out of range for the array")
    return index


def same(one: Any, other: Any) -> bool:
    """Return whether two JSON values are identical: true differs from 1, and 1 differs from 1.0."""
    if type(one) is not type(other):
        return False
    if isinstance(one, dict):
        return one.keys() == other.keys() and all(same(value, other[name]) for name, value in one.items())
    if isinstance(one, list):
        return len(one) == len(other) and all(map(same, one, other))
    return bool(one == other)
