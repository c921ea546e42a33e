"""The warnings about a deployment that breaks typed gRPC clients, although generic clients keep working."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator

from cluster.documents.runtime import Program
from cluster.router.grpc.typed.api import Api, method_of
from cluster.router.grpc.typed.shapes import Composite, Shape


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

    lost = [name for name in new.left_out if method_of(name) in old.methods]
    changed = dict.fromkeys(_renumbered_fields(old, new))
    return [
        *(f"grpc: {name} has no typed method, because another handler also maps to {method_of(name)}" for name in lost),
        *(f"grpc: {name} has changed, so typed gRPC clients need a new .proto file" for name in changed),
    ]


def _renumbered_fields(old: Api, new: Api) -> Iterator[str]:
    """Messages are paired by where they are used, because the name of a record is not on the wire."""
    pairs = deque[tuple[Shape, Shape]]((each, new.refusals.get(name, each)) for name, each in old.refusals.items())
    for name, rpc in old.methods.items():
        if name in new.methods:
            pairs += (rpc.request, new.methods[name].request), (rpc.response, new.methods[name].response)

    seen = set()
    while pairs:
        was, now = pair = pairs.popleft()
        if pair not in seen and isinstance(was, Composite) and isinstance(now, Composite):
            seen.add(pair)
            shapes, names = {each.number: each.shape for each in now.fields}, {each.name for each in now.fields}
            for field in was.fields:
                if field.number in shapes:
                    pairs.append((field.shape, shapes[field.number]))
                elif field.name in names:
                    yield f"{was.name}.{field.name}"
