"""Determines which spaces admit guests, as declared by `class Room(Document, guests=True)`.

The gateway checks this before it forwards a guest's request. Each document checks its own code too, which may be older.

Invariant: a guest cannot make a node compile a WebAssembly module, or Python code in which nothing resembles the option.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from cluster.documents.deploy.bundle import decode
from cluster.errors import ApplyHalted, CodeMissing, InvalidBundle
from cluster.foundation.text_files import json_of
from cluster.shard.model.code.deployments import Space
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.metadata_cache import MetadataCache

SEARCHED_BYTES_MAX: Final = 4 * 1024 * 1024
"""After reading this much code, a search of all spaces pauses until the client retries."""
_AFTER_NAME: Final = rb"\s*(?:[=#]|\\[\r\n])"
"""A comment or a line continuation may precede an option's equals sign."""
_OPTION: Final = re.compile(rb"guests" + _AFTER_NAME)
"""Matches the option in a class definition, and some unrelated code."""
_NON_ASCII_OPTION: Final = re.compile(rb"[\x80-\xff][uest]{0,5}" + _AFTER_NAME)
"""Matches the end of any name that Python may normalize to `guests`, such as one with a ligature."""


class GuestSpaces:
    """A cached check of the deployed code. Implements `cluster.router.auth.guest_admission.Spaces`.

    bundle: returns the bundle with a given hash, or None if this node does not have it.
    """

    def __init__(self, metadata: MetadataCache, programs: ProgramCache, bundle: Callable[[bytes], bytes | None]) -> None:
        self._metadata = metadata
        self._programs = programs
        self._bundle = bundle
        self._spaces: tuple[Space, ...] = ()
        self._served: dict[bytes, bool | None] = {}
        """Whether each code that `_spaces` serve admits guests, or None if it has not been examined."""
        self._any: bool | None = None
        self._read_bytes = 0
        self._open: set[str] = set()
        """The spaces that admitted guests when last checked. They go on doing so while their next code is being loaded."""

    def admits(self, space: str) -> bool:
        """Whether any code that is being served to this space's documents admits guests. Raises CodeMissing."""
        self._refresh()
        known = self._metadata.find_space(space)
        try:
            if known is None or not any(map(self._code_admits, known.served_codes)):
                self._open.discard(space)
                return False
        except CodeMissing:
            if space not in self._open:
                raise
        self._open.add(space)
        return True

    def any_admits(self) -> bool:
        """Whether any space admits guests. Raises CodeMissing."""
        self._refresh()
        if self._any is None:
            if any(map(self.admits, list(self._open))):
                return True
            self._any = any(self._served.values()) or self._search()
        return self._any

    def _refresh(self) -> None:
        spaces = self._metadata.current.spaces
        if spaces is not self._spaces:
            self._spaces = spaces
            self._any = None
            self._served = {code: self._served.get(code) for space in spaces for code in space.served_codes}

    def _search(self) -> bool:
        self._read_bytes = 0
        for code_hash in self._served:
            if self._read_bytes > SEARCHED_BYTES_MAX:
                break
            try:
                if self._code_admits(code_hash):
                    return True
            except CodeMissing:
                continue
        if None in self._served.values():
            raise CodeMissing("this node is still loading the code that may admit guests", retry_after_ms=50)
        return False

    def _code_admits(self, code_hash: bytes) -> bool:
        found = self._served[code_hash]
        if found is None:
            found = self._served[code_hash] = self._examine(code_hash)
        return found

    def _examine(self, code_hash: bytes) -> bool:
        data = self._bundle(code_hash)
        try:
            if data is not None:
                self._read_bytes += len(data)
                bundle = decode(data)
                if bundle.manifest:  # it was validated when it was deployed
                    return json_of(dict(bundle.files)[bundle.manifest]).get("guests") is True
                if not any(_may_have_option(source) for _, _, source in bundle.modules()):
                    return False
            return self._programs.get(code_hash).admits_guests  # also requests a missing bundle from the peers
        except (ApplyHalted, InvalidBundle):  # this release cannot run the code
            return False


def _may_have_option(source: bytes) -> bool:
    return bool(_OPTION.search(source) or (not source.isascii() and _NON_ASCII_OPTION.search(source)))
