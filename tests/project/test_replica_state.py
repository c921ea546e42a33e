"""Tests that a `ShardReplica`, its `DocumentCache` and the cache's `UnreadyDocuments` own their fields.

A replica goes by many names, so every assignment to an attribute that is named like one of its fields counts, unless the target
is listed here as something else. The fields of the other two have common names, so the test follows the objects instead, and
also finds changes to their containers. If your code fails a test, call a method of the owner that says what happened.
"""

import ast
import re

import pytest

from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.unready import UnreadyDocuments
from cluster.shard.replica import ShardReplica
from tests.project.checkout import ROOT

CLUSTER = ROOT / "cluster"
FIELDS = frozenset(ShardReplica.__slots__)
NOT_REPLICAS = {
    "announced.applied",
    "parked.applier",
    "permit.id",
    "replica.fanout.paused_reads.replica",
    "watch.node",
    "watch.shard",
}
REACHES_REPLICAS = re.compile(r"ShardReplica|NodeCore")
WORTH_PARSING = re.compile(rf"\.(?<!\bself\.)({'|'.join(sorted(FIELDS))})\b(?![.(\[])")
OWNERS = {"cache": DocumentCache, "unready": UnreadyDocuments}
"""By the usual ending of a name that refers to one."""
OWNED = "|".join(field for owner in OWNERS.values() for field in owner.__slots__)
USES_CACHES = re.compile(rf"DocumentCache|UnreadyDocuments|cache\.({OWNED})\b|= [\w.]*cache\b")
MUTATORS = {"add", "append", "clear", "discard", "extend", "insert", "pop", "popitem", "remove", "setdefault", "sort", "update"}


def find_assignments(source):
    """Return the targets with which this code may assign to a field of a replica, or delete it."""
    found = set()
    for node in ast.walk(ast.parse(source)):
        is_target = isinstance(node, ast.Attribute) and not isinstance(node.ctx, ast.Load)
        if is_target and node.attr in FIELDS and ast.unparse(node.value) != "self":
            found.add(ast.unparse(node))
    return found


@pytest.mark.slow
def test_no_other_module_assigns_to_a_field_of_a_replica():
    found = {}
    for path in sorted(CLUSTER.rglob("*.py")):
        name = path.relative_to(CLUSTER).as_posix()
        source = path.read_text()
        reaches_replicas = name.startswith(("shard/", "node/")) or REACHES_REPLICAS.search(source)
        if name != "shard/replica.py" and reaches_replicas and WORTH_PARSING.search(source):
            found |= dict.fromkeys(find_assignments(source), name)

    assert {target: name for target, name in found.items() if target not in NOT_REPLICAS} == {}
    assert found.keys() == NOT_REPLICAS, "an exception that no code needs could hide an assignment"


@pytest.mark.parametrize(
    ("source", "target"),
    [
        ("parent.split_staging = None", "parent.split_staging"),
        ("replicas[shard].resting = False", "replicas[shard].resting"),
        ("self._replica.malformed_messages += 1", "self._replica.malformed_messages"),
        ("hold = leader.archive = None", "leader.archive"),
        ("old, each.health = each.health, None", "each.health"),
    ],
)
def test_an_assignment_is_found_under_any_name(source, target):
    assert WORTH_PARSING.search(source)
    assert find_assignments(source) == {target}


def find_owner(node, aliases):
    """Return the class in OWNERS that an expression refers to, or None."""
    name = ast.unparse(aliases.get(ast.unparse(node), node))
    return next((owner for ending, owner in OWNERS.items() if name.endswith((ending, owner.__name__))), None)


def find_aliases(function):
    """Return the expressions that a function's variables stand for. An annotated parameter stands for its class."""
    aliases = {}
    for node in ast.walk(function):
        match node:
            case ast.arg(arg=name, annotation=ast.Name() as value):
                aliases[name] = value
            case ast.Assign(targets=[ast.Name(id=name), *_], value=ast.Attribute() as value):
                aliases[name] = value
            case ast.NamedExpr(target=ast.Name(id=name), value=ast.Attribute() as value):
                aliases[name] = value
    return aliases


def find_written(node, aliases):
    """Return the expression that a node assigns to, deletes, or changes in place, or None."""
    match node:
        case ast.Attribute(ctx=ast.Store() | ast.Del()):
            return node
        case ast.Subscript(ctx=ast.Store() | ast.Del(), value=container) | ast.AugAssign(target=ast.Name() as container):
            return aliases.get(ast.unparse(container), container)
        case ast.Call(func=ast.Attribute(value=container, attr=method)) if method in MUTATORS:
            return aliases.get(ast.unparse(container), container)
    return None


def find_cache_writes(source):
    """Return the fields of a cache, or of its unready documents, that this code writes through anything but `self`."""
    found = set()
    for function in ast.walk(ast.parse(source)):
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            aliases = find_aliases(function)
            written = [find_written(node, aliases) for node in ast.walk(function)]
            for field in [each for each in written if isinstance(each, ast.Attribute)]:
                owner = find_owner(field.value, aliases)
                if owner is not None and field.attr in owner.__slots__:
                    found.add(f"{owner.__name__}.{field.attr}")
    return found


@pytest.mark.slow
def test_only_its_own_class_writes_a_field_of_a_cache():
    sources = {path.relative_to(CLUSTER).as_posix(): path.read_text() for path in sorted(CLUSTER.rglob("*.py"))}
    found = {name: find_cache_writes(source) for name, source in sources.items() if USES_CACHES.search(source)}

    assert "shard/persistence/eviction.py" in found
    assert {name: fields for name, fields in found.items() if fields} == {}


@pytest.mark.parametrize(
    ("statement", "field"),
    [
        ("replica.cache.wanted = {}", "DocumentCache.wanted"),
        ("self._cache.size_bytes -= 1", "DocumentCache.size_bytes"),
        ("del cache.documents[name]", "DocumentCache.documents"),
        ("cache.unsaved.pop(name)", "DocumentCache.unsaved"),
        ("documents = cache.documents; del documents[name]", "DocumentCache.documents"),
        ("queue = cache.touched; queue |= names", "DocumentCache.touched"),
        ("other = replica.cache; other.fresh.clear()", "DocumentCache.fresh"),
        ("source.listener = None", "DocumentCache.listener"),
        ("self.unready.busy[name] = busy", "UnreadyDocuments.busy"),
        ("(held := cache.unready.held) and held.clear()", "UnreadyDocuments.held"),
    ],
)
def test_a_write_to_a_cache_is_found_in_any_form(statement, field):
    assert find_cache_writes(f"def change(source: DocumentCache): {statement}") == {field}
