"""Stores Yjs documents, the data model of editors such as Tiptap and CodeMirror. See docs/authoring/yjs.md.

ydocument.py   `YDocument`, the base class for documents, which is copied into every bundle that imports it
content.py     `load`, `read_text`, `edit` and `restore`, for backends
compaction.py  `compactor`, the worker that merges a document's updates
websocket.py   `serve_websocket`, the endpoint for y-websocket clients
log.py         reads and appends to a document's updates
awareness.py   the cursors of y-websocket clients
nodejs.py      merges updates with Yjs
merging.py     merges updates with pycrdt, as far as it agrees with Yjs
encoding.py    the binary encoding of Yjs
js/            the npm entry points `moot-client/yjs` (the provider) and `moot-client/yjs/document` (the base for TypeScript)

The names below are loaded lazily, because they need pycrdt and `YDocument` does not.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.yjs.compaction import compact, compactor
    from cluster.yjs.content import edit, load, read_text, restore
    from cluster.yjs.websocket import deny_websocket, serve_websocket

__all__ = ["compact", "compactor", "deny_websocket", "edit", "load", "read_text", "restore", "serve_websocket"]
_MODULES = {"compact": "compaction", "compactor": "compaction", "deny_websocket": "websocket", "serve_websocket": "websocket"}


def __getattr__(name: str) -> object:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    try:
        return getattr(import_module(f"{__name__}.{_MODULES.get(name, 'content')}"), name)
    except ModuleNotFoundError as missing:
        if missing.name != "pycrdt":
            raise
        raise ImportError(f"{name} needs pycrdt: pip install 'moot[yjs]', or pycrdt itself beside moot-client") from None
