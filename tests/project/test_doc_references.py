"""Tests that the paths, modules and identifiers that the documentation names exist.

Paths and dotted names are checked in every page, and in the source of `cluster/` and `chaos/`. Identifiers are checked in the
pages for maintainers, because the others also name the reader's own code. The source is searched, and never imported.
"""

from __future__ import annotations

import builtins
import errno
import re
import signal
import typing
from functools import cache
from pathlib import Path

import pytest

from tests.project.checkout import ROOT, TRACKED, name_of

NAMES = [name_of(path) for path in TRACKED]
PAGES = [name for name in NAMES if name.endswith(".md")]
NOT_SOURCE = ("tests/documents/corpus/", name_of(Path(__file__)))
MODULES = [name for name in NAMES if name.endswith(".py") and not name.startswith(NOT_SOURCE)]
FOR_MAINTAINERS = ("CONTRIBUTING.md", "chaos/", "docs/architecture.md", "docs/decisions/", "docs/internals/", "tests/")
EXCEPTIONS = {
    *("CLOCK_BOOTTIME", "Date", "Enum", "HashKV", "INCR"),  # names in other systems
    *("AddItem", "AnswerPaid", "TooDearRefusal"),  # names in a typed gRPC service
    *("AggregateMarket", "FeedMarket", "FindMarketListed", "WatchMarket", "WatchMarketListed"),  # and those of its queries
    "ARGS",  # an argument of make
    *("HTTPStatus.OK", "NaN"),  # values that clients send
    *("box.py", "deploy/moot.secrets", "shop/profiles.py", "tests/game.py"),  # the user's files
    *("deploy/worker.secrets", "deploy/worker-env.secrets"),  # the operator's files
    "cluster.audit",  # a logger
}

FROM_ROOT = re.compile(r"(?<=[ `(\n])(?:chaos|cluster|deploy|docs|proto|tests)/[\w/.@-]*[\w/](?:::\w+)?")
PYTHON_FILE = re.compile(r"[\w/]+\.py(::\w+)?")
OTHER_PATH = re.compile(r"([a-z_]+)(/[a-z_0-9]+)+(/|\.\w+)?")
DOTTED = re.compile(r"(?:chaos|cluster|docs|tests)(?:\.[a-z_]\w*)(?:\.\w+)*")
IDENTIFIER = re.compile(r"(_?[A-Z]\w+|\w+(?=\(\)))(?:\.(?!md)(\w+))?(?:\(\))?")
DEFINITION = re.compile(r"\n *(?:(?:async def|def|class|message|enum|service|rpc) (\w+)|(\w+)(?=:| :?=))")
QUOTED_CONSTANT = re.compile(r'"([A-Z][A-Z_0-9]+)"')  # such as an error's reason, a file or an environment variable


@cache
def read(name: str) -> str:
    return (ROOT / name).read_text()


@cache
def paths() -> set[str]:
    return {*NAMES, *(folder.as_posix() for name in NAMES for folder in Path(name).parents)}


@cache
def folder_names() -> set[str]:
    return {folder for name in MODULES for folder in name.split("/")[:-1]}


@cache
def definitions() -> dict[str, list[str]]:
    """The files that define each name."""
    found: dict[str, list[str]] = {}
    for file in [*MODULES, *(name for name in NAMES if name.endswith((".proto", "Makefile")))]:
        names = {keyword or assigned for keyword, assigned in DEFINITION.findall(read(file))}
        for name in names.union(QUOTED_CONSTANT.findall(read(file))):
            found.setdefault(name, []).append(file)
    return found


def has_member(owner: str, member: str, subclasses: tuple[str, ...] = ()) -> bool:
    """Whether a class of this name, or one of its bases, defines the member."""
    for file in definitions().get(owner, ()):
        for header, body in re.findall(
            rf"^(?:class|message|service) {owner}\b(.*)((?:\n(?:[ )].*)?)*)", read(file), re.MULTILINE
        ):
            if re.search(rf"(def|rpc) {member}\(|(  |self\.){member}(:| =)|\w {member} = \d", body):
                return True
            bases = set(re.findall(r"[( ]([A-Z_]\w+)", header)) - {owner, *subclasses}
            if any(has_member(base, member, (owner, *subclasses)) for base in bases):
                return True
    return False


def identifier_exists(name: str, member: str | None) -> bool:
    if member:  # of a class, or of a constant that is named after its class
        return has_member(name, member) or has_member(name.title(), member)
    return name in definitions() or any(hasattr(module, name) for module in (builtins, errno, signal, typing))


def path_exists(span: str, source: str) -> bool:
    path, _, test = span.partition("::")
    bases = (".", "cluster", "tests", "chaos", *Path(source).parents)
    found = [name for base in bases if (name := Path(base, path).as_posix()) in paths()]
    if not found and "/" not in path:  # the text around a bare file name gives its folder
        found = [name for name in MODULES if name.endswith(f"/{path}")]
    return any(not test or re.search(rf"\n(async def |def |class )?{test}\b", read(name)) for name in found)


def dotted_name_exists(span: str) -> bool:
    """Whether the name is a module, or something that a module defines or imports."""
    path, *rest = span.split(".")
    while rest and {f"{path}/{rest[0]}", f"{path}/{rest[0]}.py"} & paths():
        path += f"/{rest.pop(0)}"
    if not rest or path == "cluster/v1":  # which is also the name of the protobuf package
        return all(name in definitions() for name in rest[:1])
    module = next((name for name in (f"{path}.py", f"{path}/__init__.py") if name in paths()), None)
    binding = rf"^ *((async def|def|class) |from .* import (.*, )?)?{rest[0]}\b(?![ .]+[a-z])"
    return bool(module and re.search(binding, read(module), re.MULTILINE)) and (len(rest) == 1 or has_member(*rest[:2]))


def missing_in(source: str, text: str) -> list[str]:
    """Return the names in the text of a file that do not exist."""
    for_maintainers = source.endswith(".md") and source.startswith(FOR_MAINTAINERS)
    spans = set(re.findall(r"`([^`\n]+)`", text))
    named_paths = set(FROM_ROOT.findall(text))
    if source.startswith("docs/authoring/"):  # the reader's project has tests too
        named_paths = {path for path in named_paths if not path.startswith("tests/")}
    for span in filter(PYTHON_FILE.fullmatch, spans):
        if for_maintainers or source.endswith(".py") or ("/" in span and "::" in span):
            named_paths.add(span)
    if for_maintainers:
        named_paths.update(found[0] for found in map(OTHER_PATH.fullmatch, spans) if found and found[1] in folder_names())
    dotted = {*filter(DOTTED.fullmatch, spans), *re.findall(rf"-m ({DOTTED.pattern})", text)}
    missing = {span for span in named_paths if not path_exists(span, source)}
    missing |= {span for span in dotted if not dotted_name_exists(span)}
    if for_maintainers:
        missing |= {found[0] for found in map(IDENTIFIER.fullmatch, spans) if found and not identifier_exists(*found.groups())}
    return sorted(missing - EXCEPTIONS)


def test_everything_that_the_pages_name_exists() -> None:
    texts = {page: read(page) for page in PAGES}
    texts["CHANGELOG.md"] = re.split(r"\n## \[\d", texts["CHANGELOG.md"])[0]  # a release describes its own tree
    assert {page: missing for page, text in texts.items() if (missing := missing_in(page, text))} == {}


def test_every_path_and_module_that_the_source_names_exists() -> None:
    sources = [name for name in MODULES if name.startswith(("chaos/", "cluster/")) and "_pb2" not in name]
    assert {source: missing for source in sources if (missing := missing_in(source, read(source)))} == {}


@pytest.mark.parametrize(
    ("right", "wrong"),
    [
        ("cluster/raft/core.py", "cluster/core.py"),
        ("raft/core.py", "raft/kernel.py"),
        ("shard/storage", "shard/store"),
        ("project/test_tidy.py::test_no_leftovers", "project/test_tidy.py::test_no"),
        ("cluster.raft.core", "cluster.raft.kernel"),
        ("cluster.raft.core.Raft.step", "cluster.raft.core.Raft.stride"),
        ("cluster.raft.core.Raft", "cluster.raft.log.Raft"),
        ("ShardMap", "ShardAtlas"),
        ("ShardMap.shard_of", "ShardMap.step"),
        ("key_hash()", "hash_of_key()"),
        ("SYSTEM_SHARD", "SYSTEM_SHARDS"),
    ],
)
def test_a_planted_name_is_found(right: str, wrong: str) -> None:
    assert missing_in("docs/architecture.md", f"See `{right}` and `{wrong}`.") == [wrong]
