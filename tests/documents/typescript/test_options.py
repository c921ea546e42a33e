"""Tests that TypeScript's declarations and `ctx` methods accept exactly the options in document.d.ts."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest

from cluster.errors import HandlerFailed
from cluster.simulate.importing import load
from tests.documents.typescript.project import DOCUMENTS, build, needs_node, project, with_packages

pytestmark = needs_node

HEAD = """import * as m from "moot-client/document";
const Row = m.record("Row", {}), policy = (doc, who) => who === "ann@acme", run = () => "";
export const note = m.document({ gate: m.anyone, state: {} });
export const source = note.export({ returns: m.str, run }), ring = note.alarm({ run }), Rung = note.event({});
export const ping = note.message({ run });
"""
FIRST_ARGUMENTS = {
    "note.link": "source",
    "note.links": "source",
    "note.aggregate": "source",
    "note.policy": "policy",
    "m.policyOf": 'm.space("other").policy("admits")',
    "note.upgrade": "1",
    "note.webhook": '"paid"',
    **{f"note.{name}": '"/path"' for name in ("get", "post", "put", "patch", "delete(path)")},
    "m.table": "Row",
    "m.record": '"Other", {}',
    **{f"m.measure.{name}": '""' for name in ("sum", "min", "max")},
    "m.measure.group": '"", undefined',
    "m.measure.top": "3",
    "m.measure.index": "[]",
    "m.space().message": '"ping"',
    "ctx.after": "1000, ring, {}",
    "ctx.every": "1000, ring, {}",
    "ctx.at": "ctx.now, ring, {}",
    "ctx.cron": '"0 9 * * *", ring, {}',
    "ctx.send": 'ping, "other", {}',
    "ctx.ask": "ctx.sender, 1, ring, 1000",
    "ctx.emit": "Rung, {}",
}
"""The arguments before the options, for the functions that have any."""

COMPARISON = """
import type * as m from "moot-client/document";

type Last<A> = Required<A> extends [...unknown[], infer L] ? L : never;
type NoOptions = m.Type<any, any> | Function | string | number | unknown[];
type Keys<L> = L extends NoOptions ? never : string extends keyof L ? never : keyof L;
/** The keys of the last parameter, in the last two overloads. */
type Options<F> = F extends { (...a: infer A): any; (...b: infer B): any } ? Keys<Last<A>> | Keys<Last<B>> : never;
type Of<T, P extends string> = { [K in keyof T & string as `${P}${K}`]: Options<T[K]> };
type Methods = Omit<m.Document<{}>, "kind" | "state" | "visible" | "add" | "delete">;
type Declared = Of<Methods, ""> & Of<typeof m, ""> & Of<typeof m.measure, "measure.">
  & Of<Omit<m.Ctx, "cancel" | "shuffled">, "ctx.">
  & Of<ReturnType<typeof m.space>, "space()."> & { "delete(path)": Options<m.Document<{}>["post"]> }
  & { delete: keyof Parameters<m.Document<{}>["delete"]>[0] };

type Listed<K> = K extends keyof typeof OPTIONS ? (typeof OPTIONS)[K][number] : never;
type Differing<K extends keyof Declared> = Exclude<Declared[K], Listed<K>> | Exclude<Listed<K>, Declared[K]>;
type Names = keyof Declared;
declare const differing: { [K in Names]: `${K}: ${Differing<K> & string}` }[Names] | Exclude<keyof typeof OPTIONS, Names>;
export const none: never = differing;
"""


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return with_packages(tmp_path_factory.mktemp("options"))


@pytest.fixture(scope="module")
def options(installed: Path) -> dict[str, list[str]]:
    script = 'import { OPTIONS } from "./node_modules/moot-client/document/options.js"; console.log(JSON.stringify(OPTIONS))'
    return json.loads(subprocess.check_output(["node", "--input-type=module", "-e", script], cwd=installed, timeout=100))


def call(name: str, option: str) -> str:
    """Return the source of a call to a function of OPTIONS with an additional option."""
    owner = (
        ""
        if name.startswith("ctx.")
        else "m."
        if "." in name or name in ("document", "table", "record", "policyOf")
        else "note."
    )
    function = owner + name
    needed = {"document": "state: {}, gate: m.anyone, ", "answer": "value: m.str, ", "presence": "value: Row, "}.get(name, "")
    needed += 'key: "org", ' if name == "policyOf" else ""
    arguments = filter(None, (FIRST_ARGUMENTS.get(function), f"{{ {needed}{option} }}"))
    return function.replace("(path)", "").replace("()", '("other")') + f"({', '.join(arguments)})"


def test_the_lists_equal_the_type_declarations(installed: Path, options: dict[str, list[str]]) -> None:
    (installed / "lists.ts").write_text(f"const OPTIONS = {json.dumps(options)} as const;\n{COMPARISON}")
    config = json.loads((DOCUMENTS / "tsconfig.json").read_text()) | {"files": ["lists.ts"]}
    (installed / "tsconfig.json").write_text(json.dumps(config))
    command = ["node", "node_modules/typescript/bin/tsc", "--skipLibCheck"]
    done = subprocess.run(command, cwd=installed, capture_output=True, text=True, timeout=100)
    assert done.returncode == 0, done.stdout + done.stderr


def unreported(folder: Path, options: dict[str, list[str]]) -> list[str]:
    """Build a document that gives every declaration a misplaced policy, and return the declarations that the build accepts."""
    names = [name for name in options if not name.startswith("ctx.")]
    lines = [call(name, "allowed: true" if at % 2 else "unless: policy") for at, name in enumerate(names)]
    errors = build(project(folder, "wrong", HEAD + ";\n".join(lines)))
    first = HEAD.count("\n") + 1
    return [name for line, name in enumerate(names, first) if f"wrong.ts:{line}: {name} has no option" not in errors]


def test_no_declaration_accepts_a_misplaced_policy(installed: Path, options: dict[str, list[str]]) -> None:
    assert unreported(installed, options) == []


def test_a_declaration_that_skips_the_check_is_found(tmp_path: Path, options: dict[str, list[str]]) -> None:
    library = with_packages(tmp_path) / "node_modules/moot-client/document/document.js"
    library.write_text(library.read_text().replace('checked("links", part)', "part"))
    assert unreported(tmp_path, options) == ["links"]


def test_the_build_rejects_an_unknown_option_that_is_no_policy(installed: Path) -> None:
    folder = project(installed, "typo", HEAD + "export const title = note.view({ returns: m.str, allow: m.anyone, run });")
    assert build(folder).startswith("typo.ts:6: view has no option `allow` (")


MEASURES = """
export const line = note.export({ returns: m.record("Line", { n: m.int }), run: () => ({ n: 7 }) });
const odd = { colour: "red" }, { count, sum, min, max, group } = m.measure;
const measures = {
  count: count(odd), sum: sum("n", odd), min: min("n", odd), max: max("n", odd), group: group("n", count(), odd),
};
export const Lines = note.aggregate(line, { gate: m.anyone, measures });
export const isAnn = note.policy(policy, odd);
"""


def test_measures_and_policies_reject_unknown_options(installed: Path) -> None:
    errors = build(project(installed, "odd", HEAD + MEASURES))
    functions = re.findall(r"(\S+) has no option `colour`", errors)
    assert set(functions) == {"measure.count", "measure.sum", "measure.min", "measure.max", "measure.group", "policy"}


def test_ctx_checks_its_options(tmp_path: Path, options: dict[str, list[str]]) -> None:
    names = [name for name in options if name.startswith("ctx.")]
    cases = "".join(f'if (name === "{name}") {call(name, "...extra")};' for name in names)
    text = f"""{HEAD}
        export const act = note.message({{
          args: {{ name: m.str, extra: m.dict(m.str) }}, run(doc, ctx, {{ name, extra }}) {{ {cases} }},
        }});
        export const positional = note.message({{ run(doc, ctx) {{ ctx.emit(Rung, {{}}, policy); }} }});
    """
    document = load(project(with_packages(tmp_path), "calls", text)).simulate()
    ann = document.visitor("ann@acme")
    with pytest.raises(HandlerFailed, match="would protect nothing"):
        ann.positional()
    for name in names:
        with pytest.raises(HandlerFailed, match=f"{name} has no option `to`, so this policy would protect nothing"):
            ann.act(name=name, extra={"to": "bob@acme"})
        with pytest.raises(HandlerFailed, match=f"{name} has no option `colour`"):
            ann.act(name=name, extra={"colour": "red"})
