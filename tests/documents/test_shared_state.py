"""Everything that documents share and that changes is classified, so that nobody adds such state without considering pauses.

A fiber can pause wherever author code runs, and at each `pause_point` and `paced`. Another document then runs.
"""

import ast
import importlib
import inspect
import re
from functools import cache, reduce
from pathlib import Path

import cluster.documents
from cluster.documents.pause_marks import _PAUSES_BELOW

ROOT = Path(cluster.documents.__file__).parent
MUTATORS = re.compile("add|append|appendleft|clear|discard|extend|insert|pop|popleft|remove|set|setdefault|update")

UNPAUSABLE = """
deploy.loader:BundleLoader.load state.values.frozen:frozen_type state.values.record:record_type_of
state.values.tuples:named_tuple_type
"""
"""Functions that leave shared state half built while they run. Each must be marked `unpausable`."""
LOADING = """
declaration.class_reader:read_class deploy.freezing:_Freezer.freeze_class deploy.importer:BundleModules._zoneinfo
deploy.loader:_execute pause_marks:pausable pause_marks:unpausable sandbox.constants:freeze_object sandbox.constants:seal
sandbox.rewrite.flow_syntax:FlowSyntax._try state.errors:known_as state.load_registry:taking_census
wasm.document_class:DocumentClasses._make_record wasm.engine.interpreter:JavaScript.compile
wasm.engine.interpreter:JavaScript.load truth:awaitable
"""
"""Functions that run only while modules are imported, or below `BundleLoader.load`, which is unpausable."""
WHOLE = """
api.document:Document.__init_subclass__ declaration.aggregates:Aggregate.__init_subclass__
declaration.channels:_decoder_of declaration.links:_Arrived._moot_read execution.get_requests:_whole
execution.instance:_discard_inputs handlers.alarms:PendingHandlers.__init__
handlers.alarms:PendingHandlers.reload handlers.messages:message_of
handlers.refusals:constructor_of local_time.packing:installed_rules local_time.rules:_expand_transitions
local_time.zones:_duration refusal:refusal_of sandbox.date_formats:_pattern sandbox.rounded_math:nearest
sandbox.stdlib.csv_io:_shared_writer sandbox.text_encodings:encoding_of sandbox.type_factories:defined_class
state.expansion:_defaults_of state.expansion:_growth state.json_coercion:_names_by_value state.root:StateRoot.unlink
state.values.annotations:_one state.values.record:Record.__init_subclass__ views.budget:FieldBudget.spend
views.contributions:decode_outline views.measures:Amount.add wasm.engine.component:_engine wasm.engine.component:_linker
wasm.engine.core_module:core_engine wasm.engine.instance_cache:InstanceCache._new
wasm.engine.instance_cache:InstanceCache.call wasm.engine.pages:_pagemap wasm.engine.pages:pages_are_known
wasm.source_map:_numbers state.record_redaction:redactor_of_record deploy.new_code:deployable views.contributions:unpin_outline
runtime:Call.size_bytes
"""
"""Functions that publish only complete values, which do not depend on who computed them, or that never reach a pause point."""
OBJECTS = """
fibers:FIBERS local_time.zones:NO_ZONES meter:METER quarantine:QUARANTINE source:_BRANCHES discarded:DISCARDED
state.patches.trace:_UNTOUCHED declaration.scopes:CLOSED deploy.ineffective.inference:NONE paused_work:PAUSED_WORK
"""
"""Module-level objects that change. The meter is saved with each fiber, and the others have no pause point in a change."""


def root_of(node):
    while isinstance(node, ast.Attribute | ast.Subscript):
        node = node.value
    return getattr(node, "id", None)


def changed_by(function):
    """The names of the objects that a function changes."""
    for node in ast.walk(function):
        if isinstance(node, ast.Attribute | ast.Subscript) and not isinstance(node.ctx, ast.Load):
            yield root_of(node)
        elif isinstance(node, ast.Global):
            yield from node.names
        elif isinstance(node, ast.Call) and MUTATORS.fullmatch(getattr(node.func, "attr", "")):
            yield root_of(node.func)
        elif isinstance(node, ast.Call) and node.args and ast.unparse(node.func) in ("next", "setattr", "type.__setattr__"):
            yield root_of(node.args[0])


def functions_in(tree):
    for node in tree.body:
        for each in node.body if isinstance(node, ast.ClassDef) else [node]:
            if isinstance(each, ast.FunctionDef):
                yield ("" if each is node else f"{node.name}.") + each.name, each


@cache
def shared():
    """The functions that change a module's variable or a class, or that cache, and the module-level objects that change."""
    trees = {".".join(path.relative_to(ROOT).with_suffix("").parts): ast.parse(path.read_text()) for path in ROOT.rglob("*.py")}
    found, changing = set(), set()
    for module, tree in trees.items():
        names = {"cls", "kind", "handler", "refusal"} | {node.name for node in tree.body if isinstance(node, ast.ClassDef)}
        for node in tree.body:
            if isinstance(node, ast.Assign | ast.AnnAssign):
                names |= {root_of(target) for target in getattr(node, "targets", None) or [node.target]}
            elif isinstance(node, ast.ImportFrom):
                names |= {each.asname or each.name for each in node.names}
        for name, function in functions_in(tree):
            changed = set(changed_by(function))
            if changed & names - {None, "METER"} or any("cache" in ast.unparse(each) for each in function.decorator_list):
                found.add(f"{module}:{name}")
            if "self" in changed and not name.endswith("init__"):
                changing.add(name.partition(".")[0])
    for module, tree in trees.items():
        for node in tree.body:
            if isinstance(value := getattr(node, "value", None), ast.Call) and root_of(value.func) in changing:
                found.add(f"{module}:{ast.unparse(node.target if isinstance(node, ast.AnnAssign) else node.targets[0])}")
    return found


def test_all_shared_state_is_classified():
    assert shared() == {*UNPAUSABLE.split(), *LOADING.split(), *WHOLE.split(), *OBJECTS.split()}


def test_what_is_classified_as_unpausable_is_marked():
    for name in UNPAUSABLE.split():
        module, _, path = name.partition(":")
        function = reduce(getattr, path.split("."), importlib.import_module(f"cluster.documents.{module}"))
        assert _PAUSES_BELOW.get(id(inspect.unwrap(function).__code__)) is False, name
