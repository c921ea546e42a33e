"""Recognizes the content hashes that bundlers put into file names, as in `index-B7xq2LmA.js` and `main.3f2a1b9c.css`.

A name alone cannot prove that it has a hash: `Inter-SemiBold.woff2` has the same shape. The two tests therefore err in opposite
directions. `may_have_hash` decides what outlives a deployment, where a miss breaks an open page. `hashed_paths` decides what is
cached for a year, where a false match hides every later version of a file.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable
from typing import Final

_HASH: Final = r"(?![a-z_-]{8}\.)([\w-]{8}|[0-9a-f]{9,64})(?:\.[a-z0-9]+)+(?<!\.html)\Z"
_ANYWHERE: Final = re.compile(rf"[-._/]{_HASH}", re.ASCII)
_AFTER_NAME: Final = re.compile(rf"[-._]{_HASH}", re.ASCII)
_READABLE: Final = re.compile(r"[A-Z_-]*[0-9]*|(?:[A-Z]?[a-z]{2,}+|[0-9vx_-])+")
"""Matches what people write: words, dates, versions and dimensions."""
_READABLE_CHARACTERS_MAX: Final = 15
_CHUNK: Final = re.compile(r"-[a-z_-]{8}\.(?:m?js|css)\Z")
"""Matches the rare hash without a capital or a digit, which `_HASH` takes for a word."""
_CODE: Final = (".js", ".mjs", ".css")


def may_have_hash(path: str) -> bool:
    """Whether the name at the end of a path has the shape of one with a hash. That of a page never has."""
    return bool(_ANYWHERE.search(path) or _CHUNK.search(path))


def hashed_paths(paths: Iterable[str]) -> set[str]:
    """Select the paths whose names have a hash.

    A bundler has written a directory if one of its scripts or stylesheets has a hash that looks random. A hash that happens to
    be readable counts too, unless the directory also has ordinary files.
    """
    directories = defaultdict(list)
    for path in paths:
        directories[path.rpartition("/")[0]].append(path)
    hashed: set[str] = set()
    for siblings in directories.values():
        random = list(filter(_looks_random, siblings))
        if any(path.endswith(_CODE) for path in random):
            hashed.update(siblings if all(map(_ANYWHERE.search, siblings)) else random)
    return hashed


def _looks_random(path: str) -> bool:
    found = _AFTER_NAME.search(path)
    return found is not None and (len(found[1]) > _READABLE_CHARACTERS_MAX or not _READABLE.fullmatch(found[1]))
