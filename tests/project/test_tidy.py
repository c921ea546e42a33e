"""Tests for repository conventions that no linter enforces."""

from __future__ import annotations

import ast
import re
import tomllib
from collections import Counter
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.version import Version

from tests.project.checkout import ROOT, TRACKED, name_of
from tests.project.locks import DEMO_LOCK, LOCKS, LOWEST_LOCK, NEWEST_LOCK, lock

PURE = ("documents/", "foundation/session/", "gossip/", "node/core/", "raft/", "router/routing.py", "shard/")
BUNDLED = ("ai/chat_document.py", "examples/", "node/admin/account.py", "yjs/ydocument.py")
"""Document code, where any edit changes the hash of a bundle."""
MODULES_MAX = 22
AMBIENT_CALLS = {"os.urandom", "os.getrandom", "os.environ.get", "os.getenv", "uuid.uuid1", "uuid.uuid4", "os.getpid"}
PYTHON = [path for path in TRACKED if path.suffix == ".py" and not path.is_relative_to(ROOT / "cluster" / "v1")]
MARKDOWN = [path for path in TRACKED if path.suffix == ".md"]


def is_in(path: Path, places: tuple[str, ...]) -> bool:
    """Whether a file is in one of these places below cluster/."""
    return name_of(path).startswith(tuple(f"cluster/{place}" for place in places))


def text_files() -> Iterator[tuple[Path, str]]:
    for path in TRACKED:
        try:
            yield path, path.read_text(encoding="utf-8")
        except UnicodeDecodeError:
            continue


def calls(path: Path, names: set[str]) -> list[ast.Call]:
    """Calls of these functions in a file. Only files that name one are parsed, because that takes long."""
    text = path.read_text()
    if not any(name in text for name in names):
        return []
    return [node for node in ast.walk(ast.parse(text)) if isinstance(node, ast.Call) and ast.unparse(node.func) in names]


def test_the_rules_look_at_the_real_tree() -> None:
    assert {"cluster/ids.py", "tests/project/test_tidy.py"} <= {name_of(path) for path in PYTHON}
    assert "README.md" in {name_of(path) for path in MARKDOWN}


def test_every_module_says_what_it_is_for() -> None:
    assert [name_of(path) for path in PYTHON if not re.match(r'"""\S', path.read_text())] == []


def test_every_package_names_its_modules() -> None:
    """So the docstring of a folder is enough to find the right file."""
    missing = []
    for path in PYTHON:
        part = path.parent if path.name == "__init__.py" else path.with_suffix("")
        if path.relative_to(ROOT).parts[0] in ("cluster", "chaos") and part.parent != ROOT:
            told = ast.get_docstring(ast.parse((part.parent / "__init__.py").read_text())) or ""
            missing += [] if re.search(rf"\b{part.name}\b", told) else [name_of(path)]
    assert missing == []


def test_no_package_has_too_many_modules() -> None:
    sizes = Counter(name_of(path.parent) for path in PYTHON if is_in(path, ("",)))
    assert {package: size for package, size in sizes.items() if size > MODULES_MAX} == {}


def is_swap(assignment: ast.Assign) -> bool:
    """Whether a later value reads an earlier target, so that separate statements would need a temporary variable."""
    targets = [ast.unparse(target) for target in assignment.targets[0].elts]
    return any(
        ast.unparse(part) in targets[:place]
        for place, value in enumerate(assignment.value.elts)
        for part in ast.walk(value)
        if isinstance(part, ast.expr)
    )


def packed_steps(source: str) -> Iterator[int]:
    """The lines that assign several values at once, or hide an `if` in the head of a loop."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Assign(targets=[ast.Tuple()], value=ast.Tuple()) if not is_swap(node):
                yield node.lineno
            case ast.For(iter=ast.IfExp()) | ast.AsyncFor(iter=ast.IfExp()) | ast.comprehension(iter=ast.IfExp()):
                yield node.iter.lineno


@pytest.mark.parametrize(
    ("source", "is_packed"),
    [
        ("a, b = f(), g()", True),
        ("old, self.rows = self.rows, []", True),
        ("for row in () if staged else rows: use(row)", True),
        ("kept = [row for row in (() if staged else rows)]", True),
        ("for row in rows: use(row)", False),
        ("a, b = b, a", False),
        ("a, b = pair", False),
    ],
)
def test_packed_steps_are_recognized(source: str, is_packed: bool) -> None:
    assert bool(list(packed_steps(source))) == is_packed


@pytest.mark.slow
def test_the_product_takes_one_step_per_line() -> None:
    sources = [path for path in PYTHON if is_in(path, ("",)) and not is_in(path, BUNDLED)]
    assert [f"{name_of(path)}:{line}" for path in sources for line in packed_steps(path.read_text())] == []


def test_no_leftovers() -> None:
    authors_code = ROOT / "tests" / "documents" / "corpus"  # abstract methods are ordinary Python
    words, stub = ("TODO", "FIXME", "XXX", "HACK"), "raise NotImplementedError"
    marks = re.compile(rf"\b({'|'.join(words)})\b|{stub}")
    found = [
        f"{name_of(path)}:{number}"
        for path, text in text_files()
        if path.suffix in {".py", ".proto", ".md", ".js", ".html", ".toml", ".yaml", ".sh", ""}
        and not path.is_relative_to(ROOT / "cluster" / "v1")
        and not path.is_relative_to(authors_code)
        and path != Path(__file__)
        and any(word in text for word in (*words, stub))  # much faster than the pattern
        for number, line in enumerate(text.splitlines(), 1)
        if marks.search(line)
    ]
    assert found == []


def test_no_file_mentions_a_particular_machine() -> None:
    """Absolute paths of somebody's home or checkout mean nothing to a stranger."""
    paths = re.compile(r"/(?<![\w.]/)(?:" + "|".join(("work", "root", "home/[a-z]", "Users")) + r")/[\w.]")
    found = [
        f"{name_of(path)}:{number}: {line.strip()[:80]}"
        for path, text in text_files()
        if paths.search(text)
        for number, line in enumerate(text.splitlines(), 1)
        if paths.search(line)
    ]
    assert found == []


def test_modules_are_named_after_nouns_of_the_field() -> None:
    vague = {"utils", "util", "helpers", "helper", "manager", "common", "misc"}
    assert [name_of(path) for path in PYTHON if vague & set(re.split(r"[_/.]", name_of(path)))] == []


def test_pure_layers_make_no_os_calls() -> None:
    """Imports cannot tell os.path from os.urandom; calls can."""
    found = [
        f"{name_of(path)}:{node.lineno}: {ast.unparse(node.func)}"
        for path in PYTHON
        if is_in(path, PURE) and not is_in(path, ("documents/typescript/", "documents/wasm/engine/", "shard/storage/rocks.py"))
        for node in calls(path, AMBIENT_CALLS)
    ]
    assert found == []


def test_coroutines_live_only_at_the_edges() -> None:
    edges = ("ai/", "cli/", "client/", "foundation/http2/", "node/", "router/", "tools/", "workers/", "yjs/")
    edges += ("simulate/client.py",)  # a subclass of the asyncio client
    edges += ("examples/",)  # flows of documents look like coroutines, and are none
    found = [
        f"{name_of(path)}:{node.lineno}"
        for path in PYTHON
        if is_in(path, ("",)) and (not is_in(path, edges) or is_in(path, PURE))
        if "async " in (text := path.read_text())
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.AsyncFunctionDef)
    ]
    assert found == []


def test_nothing_imports_a_test_module() -> None:
    """Shared code belongs in a module of its own. An import would execute the test module twice, and tie the two together."""
    imports = re.compile(r"\b(?:from|import) tests[\w.]*(?:\.| import (?:\([^)]*?|[\w, ]*?)\b)test_")
    assert [name_of(path) for path in PYTHON if imports.search(path.read_text())] == []


def test_no_subprocess_has_a_preexec_function() -> None:
    """It makes the child run gRPC's fork handlers, whose threads can abort it when `subprocess` closes their descriptors."""
    assert [name_of(path) for path in PYTHON if re.search(r"preexec_fn\s*=", path.read_text())] == []


def test_no_test_sleeps_without_a_condition() -> None:
    """A sleep that is not inside a loop hopes; wait for a predicate with a bound instead."""
    found: list[str] = []
    for path in PYTHON:
        if path.relative_to(ROOT).parts[0] != "tests" or not (sleeps := calls(path, {"time.sleep"})):
            continue
        tree = ast.parse(path.read_text())
        loops = [node for node in ast.walk(tree) if isinstance(node, ast.While | ast.For)]
        looped = {inner.lineno for loop in loops for inner in ast.walk(loop) if isinstance(inner, ast.Call)}
        found += [f"{name_of(path)}:{sleep.lineno}" for sleep in sleeps if sleep.lineno not in looped]
    assert found == []


@pytest.mark.parametrize("path", MARKDOWN, ids=name_of)
def test_links_of_the_documentation_resolve(path: Path) -> None:
    text = re.sub(r"```.*?```", "", path.read_text(), flags=re.DOTALL)
    targets = re.findall(r"\]\(([^)\s]+)\)", text)
    local = [target.partition("#") for target in targets if "://" not in target and not target.startswith("mailto:")]
    broken = []
    for target, _, anchor in local:
        destination = (path.parent / target) if target else path
        if not destination.exists() or (anchor and anchor not in anchors(destination)):
            broken.append(f"{target}#{anchor}" if anchor else target)
    assert broken == []


@cache
def anchors(page: Path) -> set[str]:
    """Heading anchors as code hosts make them: lower case, spaces to hyphens, punctuation dropped."""
    headings = re.findall(r"^#+ +(.+)$", re.sub(r"```.*?```", "", page.read_text(), flags=re.DOTALL), flags=re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.strip().lower()).replace(" ", "-") for heading in headings}


def test_every_decision_record_has_its_four_parts() -> None:
    records = sorted((ROOT / "docs" / "decisions").glob("[0-9]*.md"))
    assert records
    for record in records:
        text = record.read_text()
        parts = re.findall(r"^(?:## |\*\*)(Context|Decision|Alternatives|Consequences)\b", text, flags=re.MULTILINE)
        assert parts == ["Context", "Decision", "Alternatives", "Consequences"], record.name
        assert "Status:" not in text, f"{record.name}: a superseded record is rewritten or deleted"


def test_every_decision_record_is_in_the_index() -> None:
    index = (ROOT / "docs" / "decisions" / "README.md").read_text()
    records = (ROOT / "docs" / "decisions").glob("[0-9]*.md")
    assert [record.name for record in records if f"]({record.name})" not in index] == []


def project() -> dict[str, dict[str, list[str]]]:
    document: dict[str, dict[str, list[str]]] = tomllib.loads((ROOT / "pyproject.toml").read_text())
    return document


@pytest.mark.parametrize("path", [*LOCKS, DEMO_LOCK, LOWEST_LOCK, NEWEST_LOCK], ids=lambda path: str(path.relative_to(ROOT)))
def test_the_lock_file_has_versions_and_no_index_urls(path: Path) -> None:
    assert not re.search(r"://|--(?!hash)|@|\.(com|org|net)\b", path.read_text())
    assert len(lock(path)) > 20


def test_a_node_has_the_versions_that_were_tested() -> None:
    assert lock(LOCKS[1]).items() <= lock().items()


def test_the_demo_installs_every_runtime_dependency_at_the_tested_version() -> None:
    versions = lock(DEMO_LOCK)
    assert versions.items() < lock(LOCKS[1]).items()
    assert {Requirement(line).name for line in project()["project"]["dependencies"]} <= versions.keys()


def test_lock_satisfies_every_declared_dependency() -> None:
    document = project()
    versions = lock()
    for line in document["project"]["dependencies"] + document["dependency-groups"]["dev"]:
        requirement = Requirement(line)
        assert requirement.name in versions, line
        assert requirement.specifier.contains(versions[requirement.name]), line


def test_runtime_floors_are_what_the_generated_code_demands() -> None:
    """Generated code refuses an older runtime at import, so the floors of the package must not be lower."""
    floors = {
        requirement.name: min(Version(part.version) for part in requirement.specifier if part.operator == ">=")
        for requirement in map(Requirement, project()["project"]["dependencies"])
    }
    protobuf, grpcio = set(), set()
    for path in (ROOT / "cluster" / "v1").glob("*_pb2.py"):
        protobuf.update(re.findall(r"Protobuf Python Version: ([\d.]+)", path.read_text()))
    for path in (ROOT / "cluster" / "v1").glob("*_pb2_grpc.py"):
        grpcio.update(re.findall(r"GRPC_GENERATED_VERSION = '([\d.]+)'", path.read_text()))
    assert protobuf, "no generated messages"
    assert grpcio, "no generated services"
    assert {Version(version) for version in protobuf} == {floors["protobuf"]}
    assert {Version(version) for version in grpcio} == {floors["grpcio"]}
    assert lock()["grpcio-tools"] == floors["grpcio"]
