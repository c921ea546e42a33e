"""Explanations, with TypeScript examples, of the rules that apply to TypeScript documents. See lint_explanations.py."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Final

from cluster.documents.deploy.lint_explanations import EXPLANATIONS


def _note(fields: str, *parts: str, version: int = 1) -> str:
    """Return the source of a file that exports a document and the additional `parts`."""
    numbered = f"version: {version}, " if version > 1 else ""
    exports = (f"note = document({{ {numbered}gate: anyone, state: {{ {fields} }} }})", *parts)
    code = "".join(f"export const {each};\n" for each in exports)
    names = ", ".join(sorted(set(re.findall(r"\b(anyone|days|document|float|int|str)\b", code))))
    return f'import {{ {names} }} from "moot-client/document";\n\n{code}'


_NAME: Final = 'name: str.default("")'
_TITLE: Final = 'title: str.default("").was("name")'
_BEGIN: Final = "begin = note.construct({{ run(doc, ctx) {{ ctx.after(days(1), {}); }} }})"
_ALARM: Final = "{} = note.alarm({{ run() {{}} }})"
_IN_EUROS: Final = (
    "inEuros = note.upgrade(1, { before: { price: int }, run(doc, ctx, { price }) { doc.price = price / 100; } })"
)
_EXPLAINED: Final = (
    replace(
        EXPLANATIONS["manifest"],
        refused="an invalid declaration, such as two members with the same name",
        instead="the fix that the error suggests",
        why="Nodes load a document from its manifest, which the build generates from its state and exports.",
        broken=_note(_NAME, "name = note.message({ run() {} })"),
        repaired=_note(_NAME, "rename = note.message({ run() {} })"),
    ),
    replace(
        EXPLANATIONS["upgrade"],
        instead='a `.default()`, `.was("old")`, or an `upgrade`',
        deployed=_note("price: int.default(0)"),
        broken=_note("price: float.default(0)", version=2),
        repaired=_note("price: float.default(0)", _IN_EUROS, version=2),
    ),
    replace(
        EXPLANATIONS["version"],
        instead="a higher `version` in `document`",
        deployed=_note(_NAME),
        broken=_note(_TITLE),
        repaired=_note(_TITLE, version=2),
    ),
    replace(
        EXPLANATIONS["message"],
        refused="a removed or changed message or argument that clients may still use",
        deployed=_note(_NAME, "act = note.message({ run() {} })"),
        broken=_note(_NAME, "act = note.message({ args: { text: str }, run() {} })"),
        repaired=_note(_NAME, 'act = note.message({ args: { text: str.default("") }, run() {} })'),
    ),
    replace(
        EXPLANATIONS["armed"],
        deployed=_note(_NAME, _BEGIN.format("ring"), _ALARM.format("ring")),
        broken=_note(_NAME, _BEGIN.format("chime"), _ALARM.format("chime")),
        repaired=_note(_NAME, _BEGIN.format("chime"), _ALARM.format("chime"), _ALARM.format("ring")),
    ),
)
IN_TYPESCRIPT: Final = {each.code: each for each in _EXPLAINED}
"""The explanations by code. Their examples are complete files."""
