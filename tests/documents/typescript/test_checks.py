"""Tests that a check without effect is an error in a TypeScript document: in the build, or else when it runs."""

from __future__ import annotations

import re

import pytest

from cluster.errors import HandlerFailed
from cluster.simulate.importing import load
from tests.documents.typescript.project import build, needs_node, project, with_packages

pytestmark = needs_node
pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

HEAD = """import * as m from "moot-client/document";
const isOwner = (doc, who) => doc.owner === who, isMine = (doc, who, row) => row.by === who, policies = { isOwner };
const Row = m.record("Row", { by: m.principal }), state = { owner: m.str.default(""), rows: m.table(Row), likes: m.tally };
export const it = m.document({ gate: m.anyone, state }), No = m.refusal("No."), shared = it.policy(isOwner);
export const source = it.export({ returns: Row, run() {} }), heard = it.answer({ value: m.bool, run() {} });
const wipe = () => {}, later = async () => {}, { isOwner: renamed } = policies;
export const reset = it.message({ allow: isOwner, run: wipe });
"""
HANDLER = "it.message({ run(doc, ctx) { %s } })"
INDEX = "it.aggregate(source, { gate: m.anyone, measures: { all: m.measure.index([], { %s }) } })"
MISTAKES = {
    "it.message({ allow: policies.isOwnr, run() {} })": "`allow` is undefined: .* `anyone`",
    'it.post("/a", { allow: null, run() {} })': "`allow` is null",
    'it.get("/a", { allow: false, run() {} })': "`allow` is false",
    "it.message({ allow: shared, run() {} })": r"`allow` is a policy\(\)",
    "it.event({ to: policies.isOwnr })": "`to` is undefined",
    "it.presence({ value: Row, to: undefined })": "`to` is undefined",
    "it.export({ returns: m.str, to: undefined, run() {} })": "`to` is undefined",
    "it.policy(policies.isOwnr)": "`policy` is undefined",
    "it.view({ returns: m.str, allow: policies.isOwnr, run() {} })": "view has no option `allow`",
    "it.message({ run() {} }, isOwner)": "message ignores its last argument",
    'it.get("/b", { run() {} }, { allow: isOwner })': "get ignores its last argument",
    "it.message({ allow: isOwner, allow: m.anyone, run() {} })": "this `allow` replaces",
    "it.aggregate(source, { measures: {} })": "`gate` is undefined",
    "it.aggregate(source, { gate: m.anyone, feed: policies.feed, measures: {} })": "`feed` is undefined",
    INDEX % "of: policies.field": "`of` is undefined",
    INDEX % "scope: undefined": "`scope` is undefined",
    INDEX % "allow: undefined": "`allow` is undefined",
    'it.post("/reset", { run: wipe })': "has the `run` of reset, .* `allow: anyone`",
    "it.message({ allow: isOwner && m.anyone, run() {} })": "the function isOwner is always true",
    "it.message({ allow: (doc, who) => isOwner, run() {} })": r"must call isOwner, as in isOwner\(doc, who\)",
    "it.message({ allow: async (doc) => true, run() {} })": "a policy must be an arrow function",
    "it.message({ *run() {} })": "a generator would never run",
    HANDLER % "if (!isOwner) throw new No();": r"isOwner is always true: call it, .* isOwner !== undefined",
    HANDLER % "if (doc.owner && !policies.isOwner) throw new No();": "isOwner is always true",
    HANDLER % "if (!renamed) throw new No();": "isOwner is always true",
    HANDLER % "if (isOwner === false) throw new No();": "isOwner is always true",
    HANDLER % "if (!shared) throw new No();": r"a policy\(\) or `anyone` is always true",
    HANDLER % "if (!later()) throw new No();": "async function or a generator is always true",
    HANDLER % "if (!doc.rows.values().filter(Boolean)) throw new No();": r"write some\(\)",
    HANDLER % "if (isOwner(doc)) throw new No();": "takes 2 arguments",
    HANDLER % "isOwner(doc, ctx.sender);": "is discarded",
    HANDLER % "!isMine(doc, ctx.sender, doc.rows.get(1));": "is discarded",
    HANDLER % "doc.owner === ctx.sender;": "is discarded",
    HANDLER % "doc.rows.has(ctx.sender);": "is discarded",
    HANDLER % "wipe;": "call it",
    HANDLER % "later();": "cannot refuse the command",
    HANDLER % "if (doc.owner) new No();": r"write throw new No\(",
    HANDLER % "if (doc.owner) new Error();": r"write throw new Error\(",
    HANDLER % "if (doc.owner) new m.BadRequest();": r"write throw new BadRequest\(",
    HANDLER % "throw No;": r"write throw new No\(",
    HANDLER % 'ctx.send(reset, "b", {}, { then: heard });': "would receive null even after a success",
    "m.document({ state })": "`gate` is undefined",
}
CORRECT = (
    'it.post("/open", { allow: m.anyone, run: wipe })',
    "1; function merged() {} namespace merged { export const size = 1; }",
    'it.webhook("paid", { run: wipe })',
    HANDLER % "if (!isOwner(doc, ctx.sender)) throw new No();",
    HANDLER % "if (isOwner !== undefined) wipe(); isOwner(doc, ctx.sender) && wipe(); void isOwner(doc, ctx.sender);",
    HANDLER % "const escape = doc.owner, isOwner = true; if (escape && isOwner) doc.rows.delete(1);",
    HANDLER % "return doc.owner?.split().filter(Boolean) || [];",
)


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    return with_packages(tmp_path_factory.mktemp("checks"))


def errors_by_line(folder):
    found = {}
    for line, reason in re.findall(r"^\w+\.ts:(\d+): (.*)", build(folder), re.MULTILINE):
        found[int(line)] = found.get(int(line), "") + reason
    return found


def test_the_build_names_the_line_of_each_mistake_and_of_nothing_else(installed):
    parts = [*MISTAKES, *CORRECT]
    lines = [part if part.startswith("m.") else f"export const part{at} = {part}" for at, part in enumerate(parts)]
    errors = errors_by_line(
        project(installed, "mistakes", HEAD.replace("state })", 'state, space: "it" })') + ";\n".join(lines))
    )
    expected = dict(enumerate(MISTAKES.items(), HEAD.count("\n") + 1))
    assert {part: errors.get(line) for line, (part, why) in expected.items() if not re.search(why, errors.get(line, ""))} == {}
    assert errors.keys() == expected.keys()


def test_the_options_of_a_document_hold_policies_of_its_fields(installed):
    options = "gate: policies.gate, listing: undefined, visible: { ownr: isOwner, rows: undefined }, add: { likes: null }"
    errors = errors_by_line(project(installed, "options", HEAD.replace("gate: m.anyone", options)))
    assert re.findall("`([^`]+)` (?:is|names)", errors.pop(4)) == ["gate", "listing", "visible", "visible.rows", "add.likes"]
    assert errors == {}


def test_a_test_that_runs_at_startup_fails_the_build(installed):
    text = f"{HEAD}const both = (one, other) => one && other;\nconst allow = both(isOwner, isMine);"
    assert build(project(installed, "startup", text)).startswith("startup.ts:8: the function isOwner is always true")


TESTS = (
    "if (x) return true; return false",
    "return !!x",
    "return x ? true : false",
    "return (x && 1) === 1",
    "return (x || 1) !== 1",
    "if (doc && (0, x)) return true; return false",
    "if (doc.likes ? 0 : (null ?? x)) return true; return false",
    "while (x) return true; return false",
    "for (; x; ) return true; return false",
    "let n = 0; do n++; while (n < 2 && x); return n === 2",
    "const box = { x }; box.x &&= 1; return box.x === 1",
    "let y = x; y ||= 1; return y !== 1",
    "return Boolean(x)",
    "return [x].some(Boolean)",
    "return [x].every((each) => each)",
    "return [x].filter(function () { return this.x; }, { x }).length > 0",
)
FALSE = ("false", "0", '""', "null", "undefined")
TRUE = ("true", "2", '"no"', "[]", "doc", "doc.rows", "ctx.now")
ALWAYS_TRUE = ("isOwner", "doc.rows.has", "m.anyone", "shared", "later()", "(function* () {})()")


@pytest.fixture(scope="module")
def ann(installed):
    package = installed / "node_modules/optional"
    package.mkdir()
    (package / "index.js").write_text("export const callIf = (callback) => (callback ? callback() : false);")
    text = f"""{HEAD}const tests = [
{"".join(f"(doc, x) => {{ {test}; }},{chr(10)}" for test in TESTS)}];
        import {{ callIf }} from "optional";
        export const attempt = it.message({{ args: {{ test: m.int, value: m.int }}, returns: m.bool, run: (doc, ctx, args) =>
          tests[args.test](doc, [{", ".join((*FALSE, *TRUE, *ALWAYS_TRUE))}][args.value]),
        }});
        export const optional = it.message({{ returns: m.bool, run: () => callIf(() => true) }});
        export const returned = it.message({{ run: () => new No() }});
        export const awaited = it.message({{ run: (doc) => [1].filter(async () => false) }});
        export const shifted = it.message({{ run(doc) {{ doc.owner || doc.likes || (doc.likes = 0.5); }} }});
    """
    return load(project(installed, "truth", text)).simulate().visitor("ann@acme")


@pytest.mark.parametrize("test", TESTS)
def test_every_kind_of_condition_rejects_what_is_always_true_and_keeps_its_meaning(ann, test):
    at = TESTS.index(test)
    results = [ann.attempt(test=at, value=value) for value in range(len(FALSE) + len(TRUE))]
    assert results == [False] * len(FALSE) + [True] * len(TRUE)
    for value in range(len(results), len(results) + len(ALWAYS_TRUE)):
        with pytest.raises(HandlerFailed, match=rf"is always true.*\n.*\(truth\.ts:{HEAD.count(chr(10)) + 2 + at}:"):
            ann.attempt(test=at, value=value)


def test_an_installed_package_may_test_a_function(ann):
    assert ann.optional() is True


def test_a_returned_refusal_and_an_async_callback_fail_the_command(ann):
    with pytest.raises(HandlerFailed, match="write `throw` instead of `return`"):
        ann.returned()
    with pytest.raises(HandlerFailed, match="a promise is always true"):
        ann.awaited()


def test_a_trace_has_the_column_of_the_source_behind_a_guard(ann, installed):
    line = next(line for line in (installed / "truth/truth.ts").read_text().splitlines() if "0.5" in line)
    with pytest.raises(HandlerFailed, match=rf"truth\.ts:\d+:{line.index('doc.likes = 0.5') + 1}\)"):
        ann.shifted()
