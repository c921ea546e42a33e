"""The static files of a bundle: everything under its package's `static/` directory is served unchanged.

The files are never imported or executed. They are looked up only by their exact path in the bundle, so path traversal is
impossible. A document serves the files of the bundle that it currently runs.

Invariant: equal bundles serve equal bytes with equal tags on every node.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

STATIC: Final = "static"
"""The name of the directory in a package, and the first component of the URL paths of its files."""
WELL_KNOWN: Final = ".well-known"
"""The directory in which other systems look for a site's metadata (RFC 8615)."""
IMMUTABLE_FILE: Final = "moot-immutable"
"""The file in a bundle that lists the paths of the static files whose names have a hash of their content, one per line."""
TAG_BYTES: Final = 16

_MORE_MEDIA_TYPES: Final = {
    "apng": "image/apng",
    "apple-app-site-association": "application/json",
    "atom": "application/atom+xml",
    "cjs": "text/javascript",
    "geojson": "application/geo+json",
    "ics": "text/calendar",
    "jsonld": "application/ld+json",
    "ktx2": "image/ktx2",
    "mpd": "application/dash+xml",
    "rss": "application/rss+xml",
    "xhtml": "application/xhtml+xml",
}
"""What the table of `content_types` lacks, by extension or by the name of a file that has none."""
DEFAULT_MEDIA_TYPE: Final = "application/octet-stream"


@dataclass(frozen=True, slots=True)
class StaticFile:
    """A file from a bundle that is served unchanged over HTTP.

    tag: the ETag of the content, without quotes.
    is_immutable: whether its name has a hash of its content, so that no deployment serves other content under that name.
    """

    content: bytes
    media_type: str
    tag: str
    is_immutable: bool


def is_static(path: str) -> bool:
    """Whether a bundle path is a static file, that is, under `static/` in a top-level package."""
    return path.split("/", 2)[1:2] == [STATIC] and path.count("/") > 1


def static_files(files: Iterable[tuple[str, bytes]], package: str) -> dict[str, StaticFile]:
    """Return the static files of one package in a bundle, by URL path, such as /static/page.css."""
    contents = dict(files)
    immutable = set(contents.get(IMMUTABLE_FILE, b"").split(b"\n"))
    return {
        path.removeprefix(package): StaticFile(content, media_type_of(path), _tag(content), path.encode() in immutable)
        for path, content in contents.items()
        if path.startswith(f"{package}/{STATIC}/")
    }


def _tag(content: bytes) -> str:
    return hashlib.blake2b(content, digest_size=TAG_BYTES, person=b"moot static").hexdigest()


def media_type_of(path: str) -> str:
    """The media type of the file at a path. Python's `mimetypes` is not used, because it differs between machines."""
    from content_types import EXTENSION_TO_CONTENT_TYPE  # most commands never need it, and its import is slow

    _, dot, extension = path.rpartition("/")[2].lower().rpartition(".")
    known = _MORE_MEDIA_TYPES.get(extension) or (dot and EXTENSION_TO_CONTENT_TYPE.get(extension)) or DEFAULT_MEDIA_TYPE
    return f"{known}; charset=utf-8" if known.startswith("text/") else known
