"""Finds and names dead reference cycles."""

from __future__ import annotations

import gc
import math
import weakref
from collections.abc import Iterator
from types import AsyncGeneratorType, CodeType, CoroutineType, FrameType, FunctionType, GeneratorType, MethodType

from cluster.foundation import frozen_heap

THAWS = 4
"""A program is freed in stages, because weak caches hold its classes until their entries die."""
_GENERATORS = {GeneratorType: "gi_code", CoroutineType: "cr_code", AsyncGeneratorType: "ag_code"}
_CODE = {**_GENERATORS, FrameType: "f_code", FunctionType: "__code__"}


def free_retired() -> None:
    """Free the retired structures now, as a node does over time."""
    for _ in range(THAWS * len(frozen_heap._retired) + 1):
        frozen_heap.collect_young(math.inf)


def dead_cycles() -> list[list[object]]:
    """Return the members of each dead cycle among the objects that are not frozen."""
    # The collector closes a dead generator, which dissolves its cycle before it can be saved. Its code stands for the cycle.
    generators = [
        (weakref.ref(each), code_of(each)) for each in gc.get_objects() if type(each) in _GENERATORS and _is_suspended(each)
    ]
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect()
    gc.set_debug(0)
    garbage = gc.garbage.copy()
    gc.garbage.clear()
    return [*_cycles(garbage), *([code] for reference, code in generators if reference() is None)]


def _is_suspended(generator: object) -> bool:
    return any(getattr(generator, name, None) for name in ("gi_suspended", "cr_suspended", "ag_await"))


def code_of(member: object) -> CodeType | None:
    """The code of a function, method, frame or generator."""
    if type(member) is MethodType:
        return code_of(member.__func__)
    if type(member) in _CODE:
        return getattr(member, _CODE[type(member)])
    return member if type(member) is CodeType else None


def name_of(member: object) -> str:
    if code := code_of(member):
        return f"{type(member).__name__}:{code.co_qualname}"
    return f"class:{member.__qualname__}" if issubclass(type(member), type) else type(member).__qualname__


def names_of(cycle: list[object]) -> str:
    return " ".join(sorted(set(map(name_of, cycle))))


def _cycles(objects: list[object]) -> Iterator[list[object]]:
    """Yield the strongly connected components that contain a cycle (Kosaraju's algorithm)."""
    by_id = {id(each): each for each in objects}
    targets = {key: [id(each) for each in gc.get_referents(source) if id(each) in by_id] for key, source in by_id.items()}
    sources: dict[int, list[int]] = {key: [] for key in by_id}
    finished, seen, stack = [], set(), [(key, False) for key in by_id]
    while stack:
        key, is_done = stack.pop()
        if is_done:
            finished.append(key)
        elif key not in seen:
            seen.add(key)
            stack.append((key, True))
            for target in targets[key]:
                sources[target].append(key)
                stack.append((target, False))
    for key in reversed(finished):
        component = [key] if key in seen else []
        seen.discard(key)
        for member in component:
            component += seen.intersection(sources[member])
            seen.difference_update(sources[member])
        if len(component) > 1 or (component and key in targets[key]):
            yield [by_id[member] for member in component]
