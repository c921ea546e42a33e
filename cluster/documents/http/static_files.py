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
TAG_BYTES: Final = 16
HTML: Final = "text/html; charset=utf-8"

MEDIA_TYPES: Final = {
    "avif": "image/avif",
    "bin": "application/octet-stream",
    "css": "text/css; charset=utf-8",
    "csv": "text/csv; charset=utf-8",
    "gif": "image/gif",
    "htm": HTML,
    "html": HTML,
    "ico": "image/vnd.microsoft.icon",
    "jpeg": "image/jpeg",
    "jpg": "image/jpeg",
    "js": "text/javascript; charset=utf-8",
    "json": "application/json",
    "map": "application/json",
    "md": "text/markdown; charset=utf-8",
    "mjs": "text/javascript; charset=utf-8",
    "mp3": "audio/mpeg",
    "mp4": "video/mp4",
    "ogg": "audio/ogg",
    "otf": "font/otf",
    "pdf": "application/pdf",
    "png": "image/png",
    "svg": "image/svg+xml",
    "ttf": "font/ttf",
    "txt": "text/plain; charset=utf-8",
    "wasm": "application/wasm",
    "wav": "audio/wav",
    "webm": "video/webm",
    "webmanifest": "application/manifest+json",
    "webp": "image/webp",
    "woff": "font/woff",
    "woff2": "font/woff2",
    "xml": "application/xml",
}
"""Media types by extension. The operating system's table is not used, because it differs between machines."""
DEFAULT_MEDIA_TYPE: Final = "application/octet-stream"


@dataclass(frozen=True, slots=True)
class StaticFile:
    """A file from a bundle that is served unchanged over HTTP.

    tag: the ETag of the content, without quotes.
    """

    content: bytes
    media_type: str
    tag: str


def is_static(path: str) -> bool:
    """Whether a bundle path is a static file, that is, under `static/` in a top-level package."""
    return path.split("/", 2)[1:2] == [STATIC] and path.count("/") > 1


def static_files(files: Iterable[tuple[str, bytes]], package: str) -> dict[str, StaticFile]:
    """Return the static files of one package in a bundle, by URL path, such as /static/page.css."""
    found = {}
    for path, content in files:
        top, _, inside = path.partition("/")
        if top == package and is_static(path):
            tag = hashlib.blake2b(content, digest_size=TAG_BYTES, person=b"moot static").hexdigest()
            found[f"/{inside}"] = StaticFile(content, media_type_of(path), tag)
    return found


def media_type_of(path: str) -> str:
    """The media type for the extension of a path."""
    return MEDIA_TYPES.get(path.rpartition("/")[2].rpartition(".")[2].lower(), DEFAULT_MEDIA_TYPE)
