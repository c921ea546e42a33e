"""`moot space explain`: explains why a deployment rejects code."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path
from textwrap import indent
from typing import Annotated

import typer

from cluster.cli.output import command, out, print_json, say, styled, table, wants_json
from cluster.documents.deploy.lint_explanations import EXPLANATIONS, GROUPS, Explanation, whole
from cluster.documents.deploy.typescript_explanations import IN_TYPESCRIPT
from cluster.documents.typescript.building import is_typescript
from cluster.foundation.command_errors import Exit, WrongUsage


@command
def explain(
    code: Annotated[str, typer.Argument(help="Finding code printed by `moot space deploy`. Default: list all codes.")] = "",
) -> Exit:
    """Explain a finding (a rule violation that `moot space deploy` reports), with a faulty and a corrected example.

    No cluster is required. In the directory of a TypeScript project, only TypeScript findings and examples are shown.

    Exit codes: 0 success. 2 unknown finding code.

    Example: moot space explain stored-twice
    """
    if code and code not in EXPLANATIONS:
        raise WrongUsage(f"unknown finding code {code!r}", next_step="`moot space explain` lists all codes")

    only_typescript = is_typescript(Path()) and (not code or code in IN_TYPESCRIPT)
    explanations = IN_TYPESCRIPT if only_typescript else EXPLANATIONS

    if wants_json():
        print_json(asdict(explanations[code]) if code else {"codes": [asdict(each) for each in explanations.values()]})
    elif code:
        _print_one(explanations[code], str if only_typescript else whole)
        if code in IN_TYPESCRIPT and not only_typescript:
            say("\nIn TypeScript:\n", "bold")
            _print_one(IN_TYPESCRIPT[code], str)
    else:
        for title, group in ({"TypeScript": tuple(explanations.values())} if only_typescript else GROUPS).items():
            grid = table("=code", "refused", "instead", title=title)
            for each in group:
                grid.add(styled(each.code, "bold"), each.refused, each.instead)
            out.print(grid)
            out.print()
    return Exit.DONE


def _print_one(found: Explanation, as_file: Callable[[str], str]) -> None:
    say(styled(found.code, "bold") + f"  {found.refused}")
    say(f"Write instead: {found.instead}.")
    out.lines(found.why)
    verdict = "refused without consent" if found.needs_consent else "refused"
    modules = {"deployed before": found.deployed, verdict: found.broken, "accepted": found.repaired}
    for title, module in modules.items():
        if module:
            say(f"\n{title}:\n", "bold")
            out.lines(indent(as_file(module).rstrip("\n"), "    "))
