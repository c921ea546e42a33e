"""Finds the reference cycles that have died in the frozen heap."""

from __future__ import annotations

import gc
import math
import weakref
from collections import Counter
from collections.abc import Iterator
from types import AsyncGeneratorType, CoroutineType, FrameType, FunctionType, GeneratorType, MethodType

from cluster.foundation import frozen_heap

THAWS = 4
"""A program is freed in stages, because weak caches hold its classes until their entries die."""
_GENERATORS = (GeneratorType, CoroutineType, AsyncGeneratorType)
_REPORTED: list[object] = []


def leaked_cycles() -> Counter[str]:
    """Count the dead cycles that young collections cannot free, by the names of their members."""
    for _ in range(THAWS * len(frozen_heap._retired) + 1):
        frozen_heap.collect_young(math.inf)
    gc.unfreeze()
    # The collector closes a dead generator, which dissolves its cycle before it can be saved.
    generators = [(weakref.ref(each), each.__qualname__) for each in gc.get_objects() if type(each) in _GENERATORS]
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect()
    gc.set_debug(0)
    found = Counter(" ".join(sorted(set(map(_name, cycle)))) for cycle in _cycles(gc.garbage))
    found.update(f"generator:{name}" for reference, name in generators if reference() is None)
    gc.freeze()  # the garbage stays allocated, so it must stay referenced too, or the next call would report it again
    _REPORTED.extend(gc.garbage)
    gc.garbage.clear()
    return found


def _name(member: object) -> str:
    if isinstance(member, FrameType):
        return f"frame:{member.f_code.co_qualname}"
    if isinstance(member, FunctionType | MethodType | type):
        return f"{type(member).__name__}:{member.__qualname__}"
    return type(member).__qualname__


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
