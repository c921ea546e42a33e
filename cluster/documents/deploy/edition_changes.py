"""The changes between editions that can affect a correct program, each with a search for the lines that it affects.

`moot space check` prints them. `cluster.documents.edition_rules` also has the rules that only correct a wrong result.
"""

from __future__ import annotations

import ast
import linecache
import re
from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple

from cluster.documents.api.document import anyone
from cluster.documents.deploy.bundle import Bundle
from cluster.documents.deploy.checks.record_strings import record_strings
from cluster.documents.deploy.wasm_loading import module_of
from cluster.documents.edition_rules import (
    ADJACENT_IDEOGRAPHS,
    ADOPTION_BY_GUEST,
    ASK_GATING,
    CATCHABLE_REFUSALS,
    CLAIMS_PER_DEPLOYMENT,
    CLIENT_INDEX_LIMITS,
    DOTTED_IMPORTS,
    EXTENDED_API,
    FLOWS,
    HELD_ANSWERS,
    HIDDEN_COUNTS,
    IDENTITY_BY_VALUE,
    IN_PLACE_REPETITION,
    INDEX_LIMITS,
    JSON_COERCION,
    LENT_BLOBS,
    LIVE_LIST_LOOPS,
    MAYBE_TRUTH,
    MUTUAL_PRESENCE,
    NESTED_JSON,
    OVERDUE_SCHEDULES,
    READ_ONLY_TABLES,
    REDACTED_RECORD_STRINGS,
    REPRICED_CALLS,
    RESCHEDULED_ALARM_ORDER,
    REVISED_BASES,
    SAFE_INTEGERS,
    SELF_DELETION,
    SIGNED_WEBHOOKS,
    STORED_OBJECTS,
    STRING_ROW_IDS,
    TABLE_SIZE_READS,
)
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.source import parsed, walk
from cluster.documents.state import Record
from cluster.documents.state.values.record import record_type_of

_COUNTS_ROWS: Final = re.compile(rb'storedSize = \(field\) => (false \? .* : )?read\("#"')
"""The TypeScript library's `table.size`, unless it was built for edition 0.3."""

SourceLine = tuple[str, int]
"""A file in the bundle, and a line."""
Search = Callable[[DocumentProgram], Iterable[SourceLine]]


class EditionChange(NamedTuple):
    """One change in behavior.

    since: its rule in `cluster.documents.edition_rules`, which is the first runtime version that has it.
    is_feature: whether the affected lines load in earlier formats, but fail when they run.
    before: the earlier behavior, if correct programs exist that need either one. Unpinned code is then warned.
    protects: whether the earlier behavior discloses data or admits strangers.
    advisory: the earlier behavior, if it loses or repeats work. Each deployment that has it is then warned.
    is_in_base: whether it is a rule of a library base, which unpinned code has as in edition 0.6.
    """

    since: int
    what: str
    search: Search
    is_feature: bool = False
    before: str = ""
    protects: bool = False
    advisory: str = ""
    is_in_base: bool = False

    def affected_lines(self, program: DocumentProgram) -> list[SourceLine]:
        """Return the lines of a program that the change may affect, in order."""
        return sorted(set(self.search(program)))

    def applies_to(self, bundle: Bundle) -> bool:
        """Return whether the code of a bundle has the later behavior."""
        if self.is_in_base and not bundle.is_pinned:
            return self.since <= REVISED_BASES
        return self.since <= (bundle.conflict_semantics if self.before else bundle.semantics)


def _trees(program: DocumentProgram) -> dict[str, ast.Module]:
    """Return the syntax trees of a Python program by path. A WebAssembly program has none."""
    files = {} if program.engine else program.files
    return {path: parsed("".join(linecache.getlines(file)).encode()) for file, path in files.items()}


def _nodes(kinds: type | tuple[type, ...], pattern: str, containing: str = "") -> Search:
    """Return a search for the syntax nodes of some kinds whose normalized source starts with a pattern.

    containing: a string without which a program need not be parsed.
    """

    def search(program: DocumentProgram) -> Iterator[SourceLine]:
        if containing not in program.text:
            return
        for path, tree in _trees(program).items():
            found = [node for node in walk(tree) if isinstance(node, kinds) and re.match(pattern, ast.unparse(node), re.DOTALL)]
            yield from ((path, getattr(node, "lineno", 1)) for node in found)

    return search


def _manifest(pattern: str) -> Search:
    """Return a search for the WebAssembly programs whose manifest contains a pattern."""
    return lambda program: [program.place_of("")] if program.engine and re.search(pattern, program.text) else []


def _base_with(*messages: str) -> Search:
    """Return a search for the classes that have a library base, whose messages have the same names in both languages."""

    def search(program: DocumentProgram) -> Iterator[SourceLine]:
        if program.declaration.channels.keys() >= set(messages):
            yield program.place_of("")

    return search


def _identify_handler(program: DocumentProgram) -> list[SourceLine]:
    handler = program.declaration.identify
    if handler is None:
        return []
    return [program.place_of(handler.function.__name__)]


def _strings_of_records(program: DocumentProgram) -> Iterator[SourceLine]:
    records = [name for name, cls in program.classes.items() if issubclass(cls, Record) and _has_hidden_fields(cls)]
    trees = _trees(program) if records else {}
    for path, tree in trees.items():
        yield from ((path, line) for line in record_strings(tree, trees.values(), records))


def _has_hidden_fields(record: type[Record]) -> bool:
    try:
        return any(options.visibility != "public" for options in record_type_of(record).options.values())
    except (TypeError, ValueError):  # an invalid record that the document does not use
        return False


def _adoptions(program: DocumentProgram) -> list[SourceLine]:
    if not program.admits_guests or program.declaration.gate is anyone:
        return []
    return [*_nodes(ast.Attribute, r"on\.adopt$", containing="adopt")(program), *_manifest(r'"adopt": ?\{')(program)]


def _indexed_exports(program: DocumentProgram) -> list[SourceLine]:
    return [program.place_of(each.export) for each in program.declaration.aggregates.values() if each.indexes]


def _limited_exports(program: DocumentProgram) -> list[SourceLine]:
    if program.declaration.conflict_semantics < INDEX_LIMITS:
        return []
    return _indexed_exports(program)


def _searched_exports(program: DocumentProgram) -> list[SourceLine]:
    aggregates = program.declaration.aggregates.values()
    return [program.place_of(each.export) for each in aggregates if any(order.search.words for order in each.indexes.values())]


def _counts_for_listing(program: DocumentProgram) -> list[SourceLine]:
    aggregates = program.declaration.aggregates.values()
    return [program.place_of(each.export) for each in aggregates if each.hides_count and program.declaration.listing]


def _restricted_presence(program: DocumentProgram) -> list[SourceLine]:
    field = program.declaration.presence
    return [program.place_of(field.name)] if field is not None and field.policy is not None else []


def _asks_behind_a_gate(program: DocumentProgram) -> list[SourceLine]:
    if program.declaration.gate is anyone:
        return []
    return [*_nodes(ast.Call, r"(?!self\.)\w+\.ask\(", containing=".ask")(program), *_manifest(r'"answers": ?\{\s*"')(program)]


def _repriced_calls(program: DocumentProgram) -> Iterator[SourceLine]:
    """Yield the calls that cost more from edition 0.6 on. Tables and dicts are recognized by the names of their fields."""
    yield from _nodes(ast.Attribute, r".*\.maketrans$", containing="maketrans")(program)
    fields = [ast.unparse(node) for tree in _trees(program).values() for node in walk(tree) if isinstance(node, ast.AnnAssign)]
    for kind, use in (("Table", r"\.values$"), ("dict", r"(\.update$| \|= )")):
        if names := [found[1] for each in fields if (found := re.match(rf"(\w+): [\w.]*{kind}\[", each))]:
            yield from _nodes((ast.Attribute, ast.AugAssign), rf".*\.({'|'.join(names)}){use}")(program)


def _json_bodies(program: DocumentProgram) -> list[SourceLine]:
    return [*_nodes(ast.Call, r"request\.json\(")(program), *_manifest(r'"body": ?"(?!form"|")')(program)]


def _feature(since: int, names: str) -> EditionChange:
    what = ", ".join(f"`ctx.{name}`" for name in names.split()) + " can be used"
    return EditionChange(since, what, _nodes(ast.Attribute, rf"ctx\.({'|'.join(names.split())})$"), is_feature=True)


GATED_ASKS: Final = EditionChange(
    ASK_GATING, "the recipient of an ask loses it when the gate no longer admits them", _asks_behind_a_gate
)
CHANGES: Final = (
    _feature(EXTENDED_API, "key due refused send"),
    EditionChange(
        CATCHABLE_REFUSALS, "a refusal that the handler catches no longer refuses the command", _nodes(ast.ExceptHandler, "")
    ),
    EditionChange(MAYBE_TRUTH, "a `Maybe` has the truth value of its content", _nodes(ast.Subscript, r"Maybe\[")),
    EditionChange(
        STRING_ROW_IDS, "the IDs of rows in a table without a key are strings", _nodes(ast.AnnAssign, r"\w+: Table\[(?!.*key=)")
    ),
    EditionChange(
        IDENTITY_BY_VALUE,
        "`is` compares equal values as identical",
        _nodes(ast.Compare, r".* is (not )?(?!None|True|False|not )"),
    ),
    EditionChange(
        STORED_OBJECTS,
        "storing a value stores the object instead of a copy, and storing one object twice fails the command",
        _nodes((ast.Assign, ast.Call), r"self\.\w+(\[.*\] = |\.(append|insert|put)\((.*, )?)[a-z_]\w*\)?$"),
    ),
    _feature(FLOWS, "start all first"),
    EditionChange(NESTED_JSON, "HTTP handlers read nested JSON, and forms with files", _nodes(ast.Call, r"on\.http\(")),
    EditionChange(
        RESCHEDULED_ALARM_ORDER,
        "a rescheduled alarm fires after others with the same time",
        _nodes(ast.Attribute, r"on\.alarm$"),
    ),
    _feature(SELF_DELETION, "delete cron"),
    EditionChange(
        REDACTED_RECORD_STRINGS,
        "the string of a record omits its hidden fields, so different records can have the same string",
        _strings_of_records,
        before="the string of a record shows its hidden fields to whoever receives it",
        protects=True,
    ),
    EditionChange(
        SIGNED_WEBHOOKS,
        "a route under /-webhook/ accepts only signed requests",
        _nodes(ast.Call, r"on\.http\('/-webhook/", containing="/-webhook/"),
        before="a route under /-webhook/ needs no signature",
        protects=True,
    ),
    EditionChange(HELD_ANSWERS, "a flow that fails keeps its answers for the retry", _nodes(ast.AsyncFunctionDef, "")),
    EditionChange(IN_PLACE_REPETITION, "`*=` changes a list of the state in place", _nodes(ast.AugAssign, r"[^=]* \*= ")),
    EditionChange(
        LIVE_LIST_LOOPS,
        "a loop over a list of the state sees `clear`, `sort` and `reverse` in its body",
        _nodes(ast.For, r"for [^\n]* in (self\.[\w.]+):.*\1\.(clear|sort|reverse)\("),
    ),
    EditionChange(DOTTED_IMPORTS, "`import a.b` binds `a`, as in Python", _nodes(ast.Import, r"import \w+\.\w+$")),
    EditionChange(SAFE_INTEGERS, "in TypeScript, an `int` argument beyond 2^53 - 1 is rejected", _manifest(r'"int"')),
    EditionChange(
        OVERDUE_SCHEDULES,
        "setting a schedule again keeps a firing that is due",
        _nodes(ast.Call, r"ctx\.(cron\(|every\((?=.*start=)).*id="),
    ),
    EditionChange(LENT_BLOBS, "in TypeScript, a handler can store and return a `blob`", _manifest(r"\bBlob\b")),
    EditionChange(
        READ_ONLY_TABLES,
        "in TypeScript, a table in `before` or from a link is a read-only table instead of its JSON",
        _manifest(r'(?s)\A(?=.*Table\[).*"(upgrades|links)":'),
    ),
    EditionChange(
        JSON_COERCION, "an HTTP body accepts the same values as a message, and JSON in a form's field `payload`", _json_bodies
    ),
    EditionChange(
        ADOPTION_BY_GUEST,
        "an adoption also runs if the gate admits only the guest",
        _adoptions,
        before="an adoption runs only if the gate admits the user",
    ),
    EditionChange(
        INDEX_LIMITS,
        "a write that makes an export too large for its index fails",
        _indexed_exports,
        before="a write that makes an export too large for its index succeeds, and the document leaves the index",
    ),
    EditionChange(MUTUAL_PRESENCE, "only the viewers that may see a presence field appear in it", _restricted_presence),
    GATED_ASKS,
    EditionChange(
        REPRICED_CALLS, "`values()` of a table, `update` of a stored dict and `maketrans` cost more steps", _repriced_calls
    ),
    EditionChange(
        REVISED_BASES,
        "a chat refuses to edit or regenerate past a tool that has run, and limits a reply by its compacted size",
        _base_with("claim_reply", "regenerate"),
        advisory="regenerating a reply or editing a message can repeat a tool call, such as a payment",
        is_in_base=True,
    ),
    EditionChange(
        REVISED_BASES, "a Yjs document also asks for compaction when idle", _base_with("push_file", "compact"), is_in_base=True
    ),
    EditionChange(
        CLIENT_INDEX_LIMITS,
        "an index limit fails only a client's write; after any other command, the document leaves the index",
        _limited_exports,
        advisory="an alarm, an answer or another document's message is lost if it leaves this export too large for its index",
    ),
    EditionChange(ADJACENT_IDEOGRAPHS, "a search finds Chinese characters only in the query's order", _searched_exports),
    EditionChange(
        HIDDEN_COUNTS, "`documents` is 0 even for callers that `listing` admits; declare measure.count()", _counts_for_listing
    ),
    EditionChange(
        CLAIMS_PER_DEPLOYMENT,
        "after a deployment or rollback, @on.identify runs again for a token that it has already accepted",
        _identify_handler,
    ),
)


def missing_features(bundle: Bundle, program: DocumentProgram) -> list[SourceLine]:
    """Return the lines that use a feature of a later edition than the bundle's, which would fail only when they run."""
    if (
        bundle.manifest
        and bundle.semantics < TABLE_SIZE_READS
        and _COUNTS_ROWS.search(module_of(bundle)[1])
        and "Table[" in program.text
    ):
        return [program.place_of("")]
    later = [change for change in CHANGES if change.is_feature and not change.applies_to(bundle)]
    return [location for change in later for location in change.affected_lines(program)]
