"""Helpers that run the functions of ordinary Python files twice: in CPython, and as handlers of a document.

Every top-level function without parameters is run. Its outcome is the text of its result or exception, plus its printed output.
"""

from __future__ import annotations

import ast
import contextlib
import importlib.util
import io
import json
import sys
from pathlib import Path

from cluster.documents.deploy.bundle import Bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import Code, Invocation
from cluster.documents.sandbox.rewrite.instrument import yields
from cluster.ids import DocumentId, Principal

FOLDER = Path(__file__).parent
HANDLER = """
    @on.message
    def {name}(self, ctx: Command) -> str:
        return repr({module}.{name}())
"""

WORDED_DIFFERENTLY = ("AttributeError", "NameError", "TypeError")
"""Errors of which only the class is compared: each version of Python has its own texts."""

Outcome = tuple[str, str]


def files(folder: str) -> list[Path]:
    return sorted((FOLDER / folder).glob("*.py"))


def functions(file: Path) -> list[str]:
    """The functions of a file that are run."""
    defined = [node for node in ast.parse(file.read_text()).body if isinstance(node, ast.FunctionDef)]
    return [node.name for node in defined if not (ast.unparse(node.args) or node.decorator_list or any(yields(node)))]


def _comparable(shown: str) -> str:
    kind = shown.partition(":")[0]
    return kind if kind in WORDED_DIFFERENTLY else shown


def in_cpython(file: Path) -> dict[str, Outcome]:
    spec = importlib.util.spec_from_file_location(f"corpus_{file.stem}", file)
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    sys.modules[spec.name] = module  # dataclasses look for their module there
    try:
        spec.loader.exec_module(module)
    finally:
        del sys.modules[spec.name]
    outcomes = {}
    for name in functions(file):
        printed = io.StringIO()
        with contextlib.redirect_stdout(printed):
            try:
                shown = repr(getattr(module, name)())
            except Exception as error:
                shown = f"{type(error).__name__}: {error}"
        outcomes[name] = (_comparable(shown), printed.getvalue())
    return outcomes


def in_a_document(file: Path) -> dict[str, Outcome]:
    module, names = file.stem, functions(file)
    source = (
        f"import {module}\nfrom cluster import Command, Document, anyone, on\n\n\nclass Corpus(Document):\n    gate = anyone\n"
    )
    source += "".join(HANDLER.format(name=name, module=module) for name in names)
    sources = {f"{module}.py": file.read_bytes(), "corpus_document.py": source.encode()}
    bundle = Bundle("corpus_document", tuple(sorted(sources.items())))
    instance = BundleLoader().load(bundle.encode()).new(DocumentId("corpus", module))
    outcomes = {}
    for index, name in enumerate(names, 1):
        outcome = instance.run(Invocation(name, b"{}", Principal("ann", "acme"), 1_700_000_000_000, bytes(32), index))
        if outcome.code is Code.OK:
            shown = json.loads(outcome.answer)
        else:
            shown = "\n".join(line for line in outcome.error.splitlines() if not line.startswith("  ")) or outcome.code.name
        outcomes[name] = (_comparable(shown), "".join(instance.printed))
    return outcomes


REFERENCE = Path(__file__).parents[3] / "docs" / "authoring" / "reference.md"
