"""Analyses a bundle: everything that follows from its source, before any of it is executed.

This is most of the work of compiling code, and it touches nothing but what it is given. So a node does it in a thread, and
serves its documents meanwhile. What must be executed, loader.py does after that.
"""

from __future__ import annotations

import ast
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import chain
from types import CodeType, MappingProxyType
from typing import Final

from cluster.documents.declaration.class_source import ClassSource, source_in
from cluster.documents.deploy import bundle as bundles
from cluster.documents.deploy.immutable_records import Uses, uses_in
from cluster.documents.deploy.importer import filename_of
from cluster.documents.deploy.lint import Finding, document_family, findings_in, parse, private_names
from cluster.documents.deploy.lint_rules import FRAMEWORK_PRIVATE, NAMED_TUPLE
from cluster.documents.deploy.outline import outline
from cluster.documents.deploy.patterns import refused_patterns
from cluster.documents.deploy.registries import decorators_in
from cluster.documents.deploy.stored_twice import StoredAgain, stored_again
from cluster.documents.deploy.subclasses import StoredNew, stored_new
from cluster.documents.deploy.used_names import names_used, only_after_sends
from cluster.documents.http.static_files import StaticFile, static_files
from cluster.documents.sandbox.author_types import PREFIX, as_named
from cluster.documents.sandbox.flows import flows_in, lower, plain, records_in
from cluster.documents.sandbox.instrument import instrument
from cluster.documents.source import parsed
from cluster.errors import InvalidBundle

FINDINGS_SHOWN_MAX: Final = 100
_Place = tuple[str, str]
"""A module, and the name of a class in it."""


@dataclass(frozen=True, slots=True)
class Analysis:
    """A bundle that can be executed.

    entry, wanted: the module that it starts from, and the class that it names.
    origins: see `analyse`.
    findings: why it may not be deployed. If there are any, only its outline is executed (see outline.py).
    trees: its modules by name, as checks see them. Flows are plain functions there, and rewritten ones in what is executed.
    code: what is executed, by module, or the error with which that begins.
    named: what the definitions of the modules use, by their names.
    after_sends: handlers that no worker is asked for. waits: whether it has flows.
    uses, classes, stored, stored_new: what the code does with attributes, what it says of each class at the top of a module,
    what the handlers of these store again, and what their functions make and store; only for code with newer rules.
    """

    bundle: bundles.Bundle
    code_hash: bytes
    entry: str
    wanted: str
    origins: Mapping[str, str]
    findings: list[Finding]
    trees: Mapping[str, ast.Module]
    code: Mapping[str, CodeType | Exception]
    named: Mapping[str, set[str]]
    after_sends: frozenset[str]
    waits: bool
    static_files: dict[str, StaticFile]
    uses: Uses | None
    classes: Mapping[_Place, ClassSource]
    stored: Mapping[_Place, list[StoredAgain]]
    stored_new: Mapping[_Place, list[StoredNew]]

    def source_of(self, cls: type) -> ClassSource:
        """What the source says of a class of the bundle."""
        return self.classes.get(_place_of(cls), ClassSource())

    def stored_in(self, cls: type) -> list[StoredAgain]:
        """What the handlers of a class store again. Nothing for classes of ours."""
        return self.stored.get(_place_of(cls), [])

    def stored_new_in(self, cls: type) -> list[StoredNew]:
        """The same for what its functions make and store."""
        return self.stored_new.get(_place_of(cls), [])


def _place_of(cls: type) -> _Place:
    namespace, _, module = cls.__module__.partition(".")
    return module if namespace.startswith(PREFIX) else "", cls.__name__


def invalid(findings: list[Finding]) -> InvalidBundle:
    """The error that lists findings by file and line. Of very many it shows the first."""
    ordered = sorted(findings)
    lines = [str(finding) for finding in ordered[:FINDINGS_SHOWN_MAX]]
    if len(ordered) > len(lines):
        lines.append(f"and {len(ordered) - len(lines)} more")
    return InvalidBundle(as_named("\n".join(lines)), findings=len(ordered), first=ordered[0].code)


def analyse(data: bytes, origins: Mapping[str, str] = MappingProxyType({})) -> Analysis:
    """Analyse the bytes of a bundle. Raises TooLarge, or InvalidBundle if not even an outline of it can be executed.

    origins: the author's own files by path in the bundle (see bundle.origins).
    """
    bundle, code_hash = bundles.decode(data), bundles.code_hash(data)
    trees: dict[str, ast.Module] = {}
    flows: dict[str, ast.Module] = {}
    findings: list[Finding] = []
    files = list(bundle.modules())
    names = frozenset(name for name, _, _ in files)
    for name, path, source in files:
        tree, found = parse(path, source, bundle.format)
        findings += found
        if tree is not None:
            trees[name] = tree
            if bundle.format >= 3 and b"async " in source:  # two trees: one for the checks, and one to run
                flows[name], trees[name] = tree, plain(parsed(source, path))
    private = private_names(trees.values(), bundle.format)
    decorators = decorators_in(trees.values())
    for name, path, _ in files:
        if name in trees:
            findings += findings_in(trees[name], path, names, private, decorators, bundle.format)
    if flows:
        findings += _lowered(flows, trees, {name: path for name, path, _ in files})
    newer = bundle.format >= 2
    if newer:
        findings += refused_patterns({path: trees[name] for name, path, _ in files if name in trees})
    entry, _, wanted = bundle.entry.partition(":")
    if entry not in names:
        findings.append(Finding(bundle.entry, 1, "entry", f"the bundle has no module {entry!r}", "name one of its modules"))
        raise invalid(findings)
    mixins = document_family(trees.values())[1] if newer else frozenset[str]()
    uses = uses_in(trees.values()) if newer else None
    named = names_used(trees.values()) if newer else {}
    for name, path, _ in files if findings else ():
        again = partial(findings_in, path=path, modules=names, private=private, decorators=decorators, semantics=bundle.format)
        if name not in trees or not outline(trees[name], _lines(findings, path), again):
            raise invalid(findings)
    sources = {name: plain(parsed(source)) if name in flows else parsed(source) for name, _, source in files if newer}
    written = dict(chain(*(_classes(name, tree) for name, tree in sources.items())))
    functions = [part for body in written.values() for part in body.body if isinstance(part, ast.FunctionDef)]
    times = Counter(function.name for function in functions)
    methods = {function.name: function for function in functions if times[function.name] == 1}
    renamed = private & FRAMEWORK_PRIVATE - NAMED_TUPLE
    run = trees if findings else trees | flows
    code = {name: _code(run[name], filename_of(path, code_hash, origins), renamed, mixins) for name, path, _ in files}
    return Analysis(
        bundle=bundle,
        code_hash=code_hash,
        entry=entry,
        wanted=wanted,
        origins=origins,
        findings=findings,
        trees=trees,
        code=code,
        named=named,
        after_sends=only_after_sends(run.values()),
        waits=bool(flows),
        static_files=static_files(bundle.files, entry.partition(".")[0]),
        uses=uses,
        classes={place: source_in(body) for place, body in written.items()},
        stored={
            place: [*chain(*(stored_again(handler, methods) for handler in _handlers(body)))] for place, body in written.items()
        },
        stored_new={
            place: [*chain(*(stored_new(part) for part in body.body if isinstance(part, ast.FunctionDef)))]
            for place, body in written.items()
        },
    )


def _lowered(flows: Mapping[str, ast.Module], trees: Mapping[str, ast.Module], paths: Mapping[str, str]) -> Iterator[Finding]:
    """Rewrite the flows of some modules. Gives the findings about them. trees: of all modules, for the checks."""
    names = flows_in(flows.values())
    documents, records = frozenset[str]().union(*document_family(trees.values())), records_in(trees.values())
    for name, tree in flows.items():
        yield from (Finding(paths[name], *found) for found in lower(tree, names, documents, records))


def _classes(module: str, tree: ast.Module) -> Iterator[tuple[_Place, ast.ClassDef]]:
    """The classes at the top of a module, the last one first: of several with one name, a dictionary keeps the first."""
    for part in reversed(tree.body):
        if isinstance(part, ast.ClassDef):
            yield (module, part.name), part


def _handlers(body: ast.ClassDef) -> Iterator[ast.FunctionDef]:
    for part in body.body:
        if isinstance(part, ast.FunctionDef) and any(ast.unparse(one).startswith("on.") for one in part.decorator_list):
            yield part


def _lines(findings: Iterable[Finding], path: str) -> frozenset[int]:
    return frozenset(finding.line for finding in findings if finding.file == path)


def _code(tree: ast.Module, filename: str, renamed: frozenset[str], mixins: frozenset[str]) -> CodeType | Exception:
    """Instrument and compile a module. An error is one of the module: whoever executes it gets it."""
    try:
        return compile(instrument(tree, renamed, mixins), filename, "exec", dont_inherit=True, optimize=0)
    except Exception as error:
        return error
