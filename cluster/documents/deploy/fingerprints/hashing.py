"""Computes the `Fingerprints` of a bundle, from which a leader learns what a deployment cannot have changed.

The fingerprint of Python exports covers the syntax trees of all modules, except for handlers, views and helpers that the rest
of the code never names. It thus includes versions, fields, policies, links, aggregates and constants. A WebAssembly module,
which is also how JavaScript runs, is opaque and counts as a whole.

Invariant: bundles that behave differently have different fingerprints. The reverse need not hold.
"""

from __future__ import annotations

from hashlib import blake2b

import msgspec

from cluster.documents.deploy.bundle import Bundle
from cluster.documents.deploy.fingerprints.pruning import remove_unreachable
from cluster.documents.http.static_files import IMMUTABLE_FILE, is_static
from cluster.documents.local_time.rules import RULES_FILE
from cluster.documents.runtime import Fingerprints
from cluster.documents.source import flatten, parsed
from cluster.foundation.text_files import json_of


def python_fingerprints(bundle: Bundle, sources: dict[str, bytes]) -> Fingerprints:
    """Return the fingerprints of a valid Python bundle. sources: the modules that run, by path."""
    code = _digest(bundle, _without_static_files(bundle))
    if not any(b"Aggregate" in source for source in sources.values()):  # only aggregates gain from the analysis
        return Fingerprints(code, code)

    trees = [parsed(source) for source in sources.values()]
    remove_unreachable(trees)
    return Fingerprints(code, _digest(bundle, [list(sources), list(map(flatten, trees))]))


def manifest_fingerprints(bundle: Bundle) -> Fingerprints:
    """Return the fingerprints of a valid WebAssembly bundle."""
    files = dict(bundle.files)
    manifest = files[bundle.manifest]
    module = json_of(manifest)["module"]
    exports = _digest(bundle, [manifest, files[module]])
    others = [each for each in _without_static_files(bundle) if each[0] != module]
    return Fingerprints(_digest(bundle, [exports, others]), exports)


def _without_static_files(bundle: Bundle) -> list[tuple[str, bytes]]:
    return [(path, content) for path, content in bundle.files if not is_static(path) and path != IMMUTABLE_FILE]


def _digest(bundle: Bundle, code: object) -> bytes:
    """Hash code together with what determines its meaning: the stamp, the document class and the time zone rules."""
    parts = [bundle.format, bundle.stamp.is_marked, bundle.entry, dict(bundle.files).get(RULES_FILE), code]
    return blake2b(msgspec.msgpack.encode(parts), digest_size=32).digest()
