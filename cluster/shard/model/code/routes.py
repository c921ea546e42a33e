"""Finds the versions that lie between two codes of a space, and the renames on that route.

The codes form a tree. A deployment is a child of the code that it replaced, and a rollback returns to an ancestor.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from cluster.documents.declaration.renames import feasible_renames, renames_along
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import Program, Renames
from cluster.shard.model.code.deployments import Deployment, Space

RenamesOf = Callable[[bytes, bytes], Renames]
"""Returns the renames from the first code to the second."""


def no_renames(before: bytes, after: bytes) -> Renames:
    """A `RenamesOf` for callers that do not know the space's deployments."""
    return {}


class Route(NamedTuple):
    """The way from one code to another.

    back: the codes from the first one to the latest ancestor that both have.
    forward: the codes from that ancestor to the second one.
    """

    back: tuple[bytes, ...]
    forward: tuple[bytes, ...]

    def renames(self, program: Callable[[bytes], Program], *, narrows: bool = True) -> Renames:
        """Return the renames for a state that takes this route. `program` looks up code by hash.

        A rename that no value of its field could follow is omitted, so that the state can go back without that field.

        narrows: see `Concessions`.
        """
        renames = self.all_renames(program)
        if not renames or len(self.back) == 1:
            return renames
        before = program(self.back[0])
        after = program(self.forward[-1])
        assert isinstance(before, DocumentProgram), "only user documents have renames"
        assert isinstance(after, DocumentProgram), "only user documents have renames"
        return feasible_renames(before.declaration, after.declaration, renames, narrows=narrows)

    def all_renames(self, program: Callable[[bytes], Program]) -> Renames:
        """Like `renames`, but including those that cannot be undone."""
        if len(self.back) == 1 and len(self.forward) <= 2:
            return {}  # the new code declares the renames of an ordinary upgrade
        programs = {code: program(code) for code in (*self.back, *self.forward)}
        declarations = {code: each.declaration for code, each in programs.items() if isinstance(each, DocumentProgram)}
        if len(declarations) < len(programs):
            return {}
        return renames_along([declarations[code] for code in self.back], [declarations[code] for code in self.forward])


def codes_of(timeline: Sequence[Deployment]) -> list[bytes]:
    """Return the codes of a timeline for `route_between`.

    A full timeline may have forgotten the deployment that its first rollback returned to, so that code is put in front.
    """
    root = next(each for each in timeline if not each.withdrawn)
    return [each.code_hash for each in (root, *timeline)]


def route_between(codes: Sequence[bytes], before: bytes, after: bytes) -> Route:
    """Return the route between two of the `codes` that a space had in this order. It is one step if either is unlisted."""
    old = _ancestry(codes, before)
    new = _ancestry(codes, after)
    if not old or not new:
        return Route((before,), (before, after))
    fork = _fork([old, new])
    return Route(tuple(reversed(old[fork:])), tuple(new[fork:]))


def codes_between(codes: Sequence[bytes], ends: Iterable[bytes]) -> list[bytes]:
    """Return the codes on all routes between any two of `ends`."""
    found = [_ancestry(codes, end) for end in dict.fromkeys(ends)]
    ancestries = [ancestry for ancestry in found if ancestry]
    fork = _fork(ancestries)
    return list(dict.fromkeys(code for ancestry in ancestries for code in ancestry[fork:]))


def route_back(space: Space, key: str, before: bytes, after: bytes) -> Route | None:
    """Return the route of an upgrade if a rollback takes the document back from its code, and otherwise None.

    A document that skips the rollback, because it would need a hook, is upgraded as the later deployment was checked.
    """
    if not space.has_withdrawn(before):
        return None
    codes = codes_of(space.all_deployments)
    if space.next_code(key, before) not in _ancestry(codes, before):
        return None
    return route_between(codes, before, after)


def _fork(ancestries: list[list[bytes]]) -> int:
    """Return the index of the latest code that all ancestries share."""
    shared = itertools.takewhile(lambda codes: len(set(codes)) == 1, zip(*ancestries, strict=False))
    return len(list(shared)) - 1


def _ancestry(codes: Sequence[bytes], code: bytes) -> list[bytes]:
    """Return the codes from the root to the latest deployment of `code`, or nothing if it is unlisted."""
    found: list[bytes] = []
    path: list[bytes] = []
    for each in codes:
        if each in path:
            del path[path.index(each) :]
        path.append(each)
        if each == code:
            found = path.copy()
    return found
