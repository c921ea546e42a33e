"""Recognizes the content hashes that bundlers put into file names, as in `index-B7xq2LmA.js` and `main.3f2a1b9c.css`.

A name alone cannot prove that it has a hash: `game-3DEngine.js` has the same shape. The shape suffices for `may_have_hash`,
which decides what outlives a deployment, where a miss breaks an open page. `hashed_paths` decides what is cached for a year,
where a false match hides every later version of a file, so it requires the bundler's own record.
"""

from __future__ import annotations

import re
from pathlib import PurePosixPath
from typing import Final

import msgspec

from cluster.foundation.decoding import UNDECODABLE

VITE_MANIFEST: Final = PurePosixPath(".vite/manifest.json")
"""The file in which Vite lists its output, relative to the output directory."""

_HASH: Final = re.compile(r"[-._/](?![a-z_-]{8}\.)(?:[\w-]{8}|[0-9a-f]{9,64})(?:\.[a-z0-9]+)+(?<!\.html)\Z", re.ASCII)
_READABLE: Final = re.compile(r"[A-Z_-]*[0-9]*|(?:[A-Z]?[a-z]{2,}+|[0-9vx_-])+")
"""Matches what people write: words, dates, versions and dimensions."""
_CHUNK: Final = re.compile(r"-[a-z_-]{8}\.(?:m?js|css)\Z")
"""Matches the rare hash without a capital or a digit, which `_HASH` takes for a word."""


class _Output(msgspec.Struct):
    """An entry of Vite's manifest: a file, and the stylesheets that were extracted from it."""

    file: str
    name: str = ""
    src: str = ""
    css: tuple[str, ...] = ()

    @property
    def source_name(self) -> str:
        """The name without a hash or an extension. Vite prefixes `src` with an underscore if it has no single source."""
        return self.name or PurePosixPath(self.src.removeprefix("_")).stem


def may_have_hash(path: str) -> bool:
    """Whether the name at the end of a path has the shape of one with a hash. That of a page never has."""
    return bool(_HASH.search(path) or _CHUNK.search(path))


def hashed_paths(manifest: bytes) -> set[str]:
    """Return the files in a manifest of Vite whose names are the name of their source plus a hash.

    A build may also keep the names of its sources, so being listed is not enough. An unreadable manifest proves nothing.
    """
    try:
        outputs = msgspec.json.decode(manifest, type=dict[str, _Output]).values()
    except UNDECODABLE:
        return set()
    names = {output.source_name for output in outputs}
    return {
        path
        for output in outputs
        for path in (output.file, *output.css)
        if (stem := PurePosixPath(path).stem) not in names and _adds_hash(stem, output.source_name) and may_have_hash(path)
    }


def _adds_hash(stem: str, name: str) -> bool:
    found = re.fullmatch(rf"{re.escape(name)}[-._]([\w-]{{8,}})", stem, re.ASCII)
    return found is not None and not _READABLE.fullmatch(found[1])
