"""Tells code that is deployed again from new code."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from cluster.documents.deploy.bundle import Bundle, decode
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.wasm.loading import module_of


def as_deployed(bundle: bytes, deployed: bytes | None, load: Callable[[bytes], DocumentProgram] | None = None) -> bytes:
    """The bundle that a space has already, if the given one has the same files and the same document class; else the given one.

    So to deploy the same code again changes nothing, also after a release that has new rules for code, and also if the class is
    named this time: `box.py:Box` after `box.py`. The exception is code that exposes something under its old rules: it gets
    the new ones. Raises InvalidBundle or TooLarge, and what `load` raises.
    """
    if deployed is None:
        return bundle
    load = load or BundleLoader().load
    given, known = decode(bundle), decode(deployed)
    has_newer_rules = given.format > known.format
    given = replace(given, format=known.format)
    if _contents(given) != _contents(known) or (
        given.entry != known.entry and _document_class(load(given.encode())) != _document_class(load(known.encode()))
    ):
        return bundle
    return bundle if has_newer_rules and load(deployed).declaration.exposures else deployed


def _contents(bundle: Bundle) -> dict[str, bytes]:
    """The files as they were before a module was compressed. Another release may have done that with other bytes."""
    files = dict(bundle.files)
    if bundle.manifest:
        path, module = module_of(bundle)
        files |= {path: module} if path else {}
    return files


def _document_class(program: DocumentProgram) -> tuple[str, str]:
    """The module and name of the class that the entry of a program's bundle stands for."""
    cls = program.declaration.cls
    return cls.__module__.partition(".")[2], cls.__name__
