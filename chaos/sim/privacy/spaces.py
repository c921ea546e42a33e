"""The code that a privacy run deploys."""

from __future__ import annotations

from dataclasses import replace
from functools import cache
from pathlib import Path

from chaos.documents import rooms
from chaos.plans.privacy import CONTROL_SPACE
from cluster.documents.deploy.bundle import decode, from_path
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import Program

_CLASSES = {"room": "Room", "office": "Office", "archive": "Archive", CONTROL_SPACE: "Office"}
SPACES = {space: from_path(Path(f"{rooms.__file__}:{name}")).encode() for space, name in _CLASSES.items()}
"""The bundle of each space."""
AGGREGATE = "Summaries"
INDEX = "Summaries.by_size"


def _upgraded(bundle: bytes) -> bytes:
    """The next version, which has one more public field."""
    before = decode(bundle)
    ((path, source),) = before.files
    changed = source.replace(b"    gate_hidden: bool", b"    edition: int = field.public(2)\n    gate_hidden: bool", 1)
    assert changed != source
    return replace(before, files=((path, changed.replace(b"version=1", b"version=2")),)).encode()


UPGRADES = {space: _upgraded(bundle) for space, bundle in SPACES.items()}


@cache
def compiled(bundle: bytes) -> Program:
    """The compiled program of a bundle, cached so that a process compiles it once rather than once per world."""
    return BundleLoader().load(bundle)
