"""Writes the npm package `moot-client`, for pages that are built with a bundler and for documents in TypeScript:

    moot npm-package DIRECTORY

The package contains the source modules of `/-/moot.js`, a Vite plugin, and the library for writing and testing documents
(cluster/documents/typescript). It has the version of this release. Its one dependency is the parser that builds documents.
"""

from __future__ import annotations

import json
import re
from importlib import resources
from pathlib import Path
from typing import Final

import cluster
from cluster.foundation.text_files import json_of

NAME: Final = "moot-client"
README: Final = """# moot-client

Moot's browser client. It subscribes to documents in real time, sends messages, and fails over when a node dies.

```javascript
import { connect } from "moot-client";

const lobby = connect({ url: "http://127.0.0.1:7400", principal: "ann@acme" }).document("chat/lobby");
lobby.subscribe((view) => console.log(view));
```

It works with clusters of this release and later ones. `moot-client/vite` is a plugin that runs `moot dev` with Vite. See
docs/authoring/browser.md in Moot's manual. `moot-client/document` and `moot-client/test` are for documents in TypeScript:
docs/authoring/typescript.md.
"""
NODE: Final = ("node.js", "backend.js", "backend.d.ts", "grpc.js", "protobuf.js")
PLUGIN: Final = ("vite.js", "vite.d.ts")
HOOKS: Final = ("react.js", "react.d.ts", "draft.js")
DOCUMENT: Final = "document"
"""The package's subdirectory for the document library."""


def write_package(folder: Path) -> None:
    """Write the package into a directory, and create the directory if necessary. Existing files are overwritten."""
    for name, content in package_files().items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)


def has_package(folder: Path) -> bool:
    """Return whether a directory holds the package, in any version."""
    try:
        return bool(json_of((folder / "package.json").read_bytes())["name"] == NAME)
    except (OSError, ValueError, LookupError, TypeError, RecursionError):
        return False


def package_files() -> dict[str, bytes]:
    """The contents of the package, by file name."""
    static = resources.files("cluster.router") / "static"
    modules = [*(static / "moot").iterdir(), *(static / name for name in (*NODE, *PLUGIN, *HOOKS))]
    files = {file.name: file.read_bytes() for file in modules if file.is_file()}
    library = (
        file for file in resources.files("cluster.documents.typescript").iterdir() if file.name.endswith((".js", ".d.ts"))
    )
    files |= {f"{DOCUMENT}/{file.name}": file.read_bytes() for file in library}
    files |= {f"yjs/{file.name}": file.read_bytes() for file in (resources.files("cluster.yjs") / "js").iterdir()}
    files |= {f"ai/{file.name}": file.read_bytes() for file in (resources.files("cluster.ai") / "js").iterdir()}
    files |= {f"worker/{file.name}": file.read_bytes() for file in (resources.files("cluster.workers") / "js").iterdir()}

    entry = {"types": f"./{DOCUMENT}/client.d.ts", "node": "./node.js", "default": "./moot.js"}
    described = {
        "name": NAME,
        "version": semantic(cluster.__version__),
        "description": "Live documents of a Moot cluster in web pages",
        "license": "Apache-2.0",
        "type": "module",
        "exports": {
            ".": entry,
            "./ai": _entry("ai/transport"),
            "./ai/document": _entry("ai/document"),
            "./ai/react": _entry("ai/react"),
            "./ai/worker": _entry("ai/worker"),
            "./backend": _entry("backend"),
            "./vite": _entry("vite"),
            "./react": _entry("react"),
            "./document": _entry(f"{DOCUMENT}/document"),
            "./test": _entry(f"{DOCUMENT}/test"),
            "./worker": _entry("worker/worker"),
            "./yjs": _entry("yjs/provider"),
            "./yjs/backend": _entry("yjs/backend"),
            "./yjs/document": _entry("yjs/document"),
            "./yjs/worker": _entry("yjs/worker"),
        },
        "types": entry["types"],
        "files": sorted(files),
        "sideEffects": False,
        "dependencies": {"acorn": "^8.15.0"},
        "peerDependenciesMeta": {
            name: {"optional": True} for name in ("@ai-sdk/react", "ai", "react", "ws", "y-protocols", "yjs")
        },
    }

    return {**files, "package.json": json.dumps(described, indent=2).encode() + b"\n", "README.md": README.encode()}


def _entry(module: str) -> dict[str, str]:
    return {"types": f"./{module}.d.ts", "default": f"./{module}.js"}


def semantic(version: str) -> str:
    """Convert a Python version to npm's format: 0.2.0rc1 becomes 0.2.0-rc.1."""
    return re.sub(r"\.?(a|b|rc|dev)([0-9]+)\Z", r"-\1.\2", version)
