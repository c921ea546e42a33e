"""What a deployment changes for typed gRPC clients, although generic clients keep working."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final, NamedTuple

from cluster.documents.deploy.warnings.notices import Harmless, Notice
from cluster.documents.runtime import Program
from cluster.router.grpc.typed.api import Api
from cluster.router.grpc.typed.shapes import Composite, Shape

_NEEDS_FILE: Final = "so typed gRPC clients need a new .proto file"


class TypedChanges(NamedTuple):
    """The differences between the typed services of two versions.

    warnings: what stops working until clients have new stubs.
    effects: the names that stand for something else, so that a client would use the wrong member. They need consent.
    """

    warnings: list[Notice]
    effects: list[str]


def typed_changes(before: Program, after: Program, space: str) -> TypedChanges:
    """Compare new code with the deployed code. It never raises, because code without a typed service must still deploy."""
    try:
        old = Api(before.schema(), space)
    except Exception:
        return TypedChanges([], [])  # there are no typed clients to break
    try:
        new = Api(after.schema(), space)
    except Exception as error:
        return TypedChanges([Notice(Harmless.STUB_NAME, f"grpc: the new code has no typed gRPC service: {error}")], [])

    changes = dict.fromkeys([*_changed_methods(old, new), *_changed_refusals(old, new), *_changed_fields(old, new)])
    warnings = [Notice(Harmless.OUTDATED_STUBS, f"grpc: {change}") for change in changes]
    effects = [
        f"{space}: grpc-name: {name} would mean {now} instead of {was}; give each its own name with grpc_names"
        for name, was, now in dict.fromkeys(_meanings(old, new))
        if was != now
    ]
    return TypedChanges(warnings, effects)


def _meanings(old: Api, new: Api) -> Iterator[tuple[str, str, str]]:
    """Yield each method, refusal and field of both services, with the author's name for it in the old and the new code."""
    for method, rpc in old.methods.items():
        if method in new.methods:
            yield method, rpc.channel, new.methods[method].channel

    refusals = {message.name: name for name, message in new.refusals.items()}
    for name, message in old.refusals.items():
        yield message.name, name, refusals.get(message.name, name)

    for was, now in _paired_messages(old, new):
        for field in was.fields:
            origin = old.origins.get((was.name, field.name))
            successor = new.origins.get((now.name, field.name))
            if origin is not None and successor is not None:
                yield f"{was.name}.{field.name}", origin.name, successor.name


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
    for was, now in _paired_messages(old, new):
        by_number = {each.number: each for each in now.fields}
        names = {each.name for each in now.fields}
        for field in was.fields:
            subject = f"{was.name}.{field.name}"
            same = by_number.get(field.number)
            if same is None and field.name in names:
                yield f"{subject} has changed, {_NEEDS_FILE}"
            elif same is not None and same.name != field.name:
                yield f"{subject} is now {same.name}: update typed gRPC clients, or set grpc_names"


def _paired_messages(old: Api, new: Api) -> Iterator[tuple[Composite, Composite]]:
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
        yield was, now

        by_number = {each.number: each for each in now.fields}
        pairs += ((field.shape, by_number[field.number].shape) for field in was.fields if field.number in by_number)
