"""Finds the document class that the entry of a bundle means, and tells it from the other ones of the bundle."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from cluster.documents.declaration.document import Document
from cluster.documents.deploy.findings import Finding
from cluster.documents.deploy.importer import BundleModules, defined_in
from cluster.documents.deploy.used_names import reached


def document_class(modules: BundleModules, entry: str, wanted: str, semantics: int) -> type[Document] | Finding:
    """The class that is deployed, or why there is none. entry, wanted: see Analysis."""
    classes = defined_in(modules.modules[entry], Document)
    if wanted and wanted in classes:
        return classes[wanted]
    if semantics >= 2:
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
    """The document classes that an author may mean: those of the entry, or if it has none, of all modules."""
    classes = defined_in(modules.modules[entry], Document) if entry else {}
    return list(_without_bases(classes or {cls.__name__: cls for cls in modules.classes(Document)}))


def _without_bases(classes: dict[str, type[Document]]) -> dict[str, type[Document]]:
    bases = {base for cls in classes.values() for base in cls.__mro__[1:]}
    return {name: cls for name, cls in classes.items() if cls not in bases}


def documents_of(modules: BundleModules, entry: str) -> tuple[type[Document], ...]:
    """See Declaration.documents. Those of the entry come first. What derives from one of them elsewhere does not replace it."""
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
    """What only other document classes than this one use."""
    # `documents` are by name, and may have another class of this one's name in its place.
    names = {each: {base.__name__ for base in each.__mro__} for each in (cls, *documents)}
    every = set().union(*names.values())
    uses = {each: reached(named, own, every - own) for each, own in names.items()}
    return frozenset(set().union(*uses.values()) - uses[cls])
