"""The warnings about a deployment that breaks typed gRPC clients, although generic clients keep working."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final

from cluster.documents.runtime import Program
from cluster.router.grpc.typed.api import Api
from cluster.router.grpc.typed.shapes import Composite, Shape

_NEEDS_FILE: Final = "so typed gRPC clients need a new .proto file"


def typed_client_warnings(before: Program, after: Program, space: str) -> list[str]:
    """Return the warnings for new code. It never raises, because code without a typed service must still deploy."""
    try:
        old = Api(before.schema(), space)
    except Exception:
        return []  # there are no typed clients to break
    try:
        new = Api(after.schema(), space)
    except Exception as error:
        return [f"grpc: the new code has no typed gRPC service: {error}"]

    changes = [*_changed_methods(old, new), *_changed_refusals(old, new), *_changed_fields(old, new)]
    return [f"grpc: {change}" for change in dict.fromkeys(changes)]


def _changed_methods(old: Api, new: Api) -> Iterator[str]:
    for name in new.left_out:
        if (method := new.method_names[name]) in old.methods:
            yield f"{name} has no typed method, because another handler also maps to {method}"
    for method, rpc in old.methods.items():
        if (now := new.method_names.get(rpc.channel, method)) != method:
            yield f"{method} is now {now}, {_NEEDS_FILE}"


def _changed_refusals(old: Api, new: Api) -> Iterator[str]:
    """An error detail carries the name of its message."""
    for name, was in old.refusals.items():
        now = new.refusals.get(name, was)
        if now.name != was.name:
            yield f"{was.name} is now {now.name}, {_NEEDS_FILE}"


def _changed_fields(old: Api, new: Api) -> Iterator[str]:
    """Messages are paired by where they are used, because the name of a record is not on the wire."""
    pairs = deque[tuple[Shape, Shape]]((each, new.refusals.get(name, each)) for name, each in old.refusals.items())
    for name, rpc in old.methods.items():
        if name in new.methods:
            pairs += (rpc.request, new.methods[name].request), (rpc.response, new.methods[name].response)

    seen = set()
    while pairs:
        was, now = pairs.popleft()
        if (was, now) in seen or not isinstance(was, Composite) or not isinstance(now, Composite):
            continue
        seen.add((was, now))

        by_number = {each.number: each for each in now.fields}
        names = {each.name for each in now.fields}
        for field in was.fields:
            subject = f"{was.name}.{field.name}"
            if (same := by_number.get(field.number)) is not None:
                pairs.append((field.shape, same.shape))
                if same.name != field.name:
                    reuse = f", and {field.name} means another member" if field.name in names else ""
                    yield f"{subject} is now {same.name}{reuse}: update typed gRPC clients, or set grpc_names"
            elif field.name in names:
                yield f"{subject} has changed, {_NEEDS_FILE}"
