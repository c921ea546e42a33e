"""Fetches the versions of a space's code that a tool needs to follow renamed fields from one version to another."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import Program, Renames
from cluster.shard.model.code.converted_values import fields_converted
from cluster.shard.model.code.routes import Route, codes_between, codes_of, route_between


class Versions:
    """The deployed code of one space, fetched on demand.

    admin: calls a method of the admin service.
    shown: the response to GetSpace.
    upcoming: code that counts as deployed after all others.
    """

    def __init__(self, admin: Callable[..., Awaitable[Any]], shown: Any, upcoming: Program | None = None) -> None:
        self._admin = admin
        self._codes = codes_of(shown.timeline)
        self._programs: dict[bytes, Program] = {}
        self._renames: dict[tuple[bytes, bytes], Renames] = {}
        self._fetching = asyncio.Lock()
        if upcoming is not None:
            self._codes.append(upcoming.code_hash)
            self._programs[upcoming.code_hash] = upcoming

    async def fetch(self, codes: Iterable[bytes]) -> None:
        """Load what `renames` needs for any two of these codes. Raises ClusterError."""
        async with self._fetching:
            for code in codes_between(self._codes, codes):
                if code not in self._programs:
                    answer = await self._admin("GetBundle", code_hash=code)
                    self._programs[code] = BundleLoader().load(answer.bundle)

    def program(self, code: bytes) -> Program:
        """Return code that was fetched."""
        return self._programs[code]

    def route(self, before: bytes, after: bytes) -> Route:
        """Return the route from one code to another."""
        return route_between(self._codes, before, after)

    def line(self, before: DocumentProgram, after: DocumentProgram) -> list[DocumentProgram]:
        """Return the codes through which a state advances from one fetched code to another.

        A state of withdrawn code sets out from the code of the rollback, unless a conversion keeps it from going back.
        """
        programs = self._programs | {before.code_hash: before, after.code_hash: after}
        route = self.route(before.code_hash, after.code_hash)
        is_converted = fields_converted(route.back[::-1], programs.__getitem__)
        first = before.code_hash if is_converted else route.forward[0]
        return [each for code in (first, *route.forward[1:]) if isinstance(each := programs[code], DocumentProgram)]

    def renames(self, before: bytes, after: bytes) -> Renames:
        """Return the renames from one fetched code to another. There are none if the space does not list both."""
        if (before, after) not in self._renames:
            self._renames[before, after] = self.route(before, after).renames(self.program, narrows=False)
        return self._renames[before, after]
