"""Resolves a bundle's entry to its document class, and distinguishes that class from the bundle's other ones."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from cluster.documents.api.document import Document
from cluster.documents.deploy.checks.findings import Finding
from cluster.documents.deploy.checks.used_names import reachable_names
from cluster.documents.deploy.importer import BundleModules, defined_in


def document_class(modules: BundleModules, entry: str, wanted: str) -> type[Document] | Finding:
    """Return the class to deploy, or a finding that explains why there is none. For `entry` and `wanted`, see `Analysis`."""
    classes = defined_in(modules.modules[entry], Document)
    if wanted and wanted in classes:
        return classes[wanted]
    elsewhere = [found for module in modules.modules.values() if wanted in (found := defined_in(module, Document))]
    if len(elsewhere) == 1:  # `drawing:Lobby`, which is in drawing/lobby.py
        return elsewhere[0][wanted]
    classes = _without_bases(classes)
    if not wanted and len(classes) == 1:
        return next(iter(classes.values()))
    reason = f"there is no document class {wanted}" if wanted else f"there are {len(classes)} document classes"
    path = modules.paths[entry]
    named = " or ".join(f"{path.removesuffix('/__init__.py')}:{name}" for name in choices(modules, "" if wanted else entry))
    return Finding(path, 1, "entry", reason, f"deploy {named or 'a class that derives from Document'}")


def choices(modules: BundleModules, entry: str) -> list[str]:
    """Return the candidate document classes: those of the entry module or, if it has none, those of all modules."""
    classes = defined_in(modules.modules[entry], Document) if entry else {}
    return list(_without_bases(classes or {cls.__name__: cls for cls in modules.classes(Document)}))


def _without_bases(classes: dict[str, type[Document]]) -> dict[str, type[Document]]:
    bases = {base for cls in classes.values() for base in cls.__mro__[1:]}
    return {name: cls for name, cls in classes.items() if cls not in bases}


def documents_of(modules: BundleModules, entry: str) -> tuple[type[Document], ...]:
    """Build `Declaration.documents`. The entry module's classes come first, and subclasses elsewhere do not replace them."""
    first = _without_bases(defined_in(modules.modules[entry], Document))
    package = entry.partition(".")[0]
    is_file = entry == package and not hasattr(modules.modules[entry], "__path__")
    others = [
        cls
        for name, module in modules.modules.items()
        if name != entry and (is_file or name.partition(".")[0] == package)
        for cls in defined_in(module, Document).values()
    ]
    bases = {base for cls in (*first.values(), *others) for base in cls.__mro__[1:]}
    return (*first.values(), *(cls for cls in others if cls not in bases))


def foreign_names(named: Mapping[str, set[str]], cls: type[Document], documents: Iterable[type[Document]]) -> frozenset[str]:
    """Return the names that only document classes other than `cls` use."""
    # `documents` is deduplicated by name, so it may contain a different class with the name of `cls`.
    names = {each: {base.__name__ for base in each.__mro__} for each in (cls, *documents)}
    every = set().union(*names.values())
    uses = {each: reachable_names(named, own, every - own) for each, own in names.items()}
    return frozenset(set().union(*uses.values()) - uses[cls])
