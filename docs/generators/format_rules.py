"""Prints docs/internals/formats.md, with the section "Changes in each bundle format" generated from the table of rules."""

from __future__ import annotations

import ast
import inspect
import re
import textwrap
from collections.abc import Iterator
from itertools import groupby, pairwise
from pathlib import Path
from typing import Final, NamedTuple

from cluster.documents.stored_formats import rules

PAGE: Final = Path(__file__).parents[1] / "internals" / "formats.md"
HEADING: Final = "### Changes in each bundle format"
INTRODUCTION: Final = (
    "`make pages` generates this section from `cluster/documents/stored_formats/rules.py`. For the exact effect of a rule, "
    "search the code for its name."
)


class Rule(NamedTuple):
    """A row of the table."""

    name: str
    first_format: int
    description: str


def read_rules() -> Iterator[Rule]:
    """Yield the constants of the table that have a docstring."""
    for statements in pairwise(ast.parse(inspect.getsource(rules)).body):
        match statements:
            case ast.AnnAssign(ast.Name(name), value=ast.Constant(int(first_format))), ast.Expr(ast.Constant(str(text))):
                yield Rule(name, first_format, " ".join(text.split()))


def _format_rule(rule: Rule) -> str:
    # `textwrap` does not break at no-break spaces, which keeps each code span on one line.
    text = re.sub(r"`.*?`", lambda span: span[0].replace(" ", "\N{NO-BREAK SPACE}"), f"- `{rule.name}`: {rule.description}")
    return textwrap.fill(text, 160, subsequent_indent="    ", break_on_hyphens=False).replace("\N{NO-BREAK SPACE}", " ")


def page() -> str:
    """Return the page. Its other sections are written by hand, and stay as they are."""
    blocks = [HEADING, INTRODUCTION]
    for format, added in groupby(read_rules(), lambda rule: rule.first_format):
        blocks.append(f"Format {format} (release 0.{format}.0):")
        blocks.append("\n".join(map(_format_rule, added)))

    before, rest = PAGE.read_text().split(HEADING)
    return before + "\n\n".join(blocks) + rest[rest.index("\n\n#") :]


if __name__ == "__main__":
    print(page(), end="")
