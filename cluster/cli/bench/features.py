"""`moot bench features`: times every feature through every interface. The benchmark is in chaos/bench/features/."""

from __future__ import annotations

from itertools import groupby
from operator import itemgetter
from typing import Annotated, Any, Final

import typer

from cluster.cli.bench.commands import InFolder, chosen, run_benchmark
from cluster.cli.output import command, out, say, table

ROW: Final = ("feature", "size", "language")
TABLES: Final = {
    "Milliseconds per operation, and the ratio to etcd or else to the fastest cell of the feature and size": (
        "{ms:,.2f} ({ratio:.1f}x)"
    ),
    "CPU milliseconds per operation of all nodes + of the client, and the ratio to the same cell": (
        "{nodes_cpu_ms:,.1f} + {client_cpu_ms:,.1f} ({cpu_ratio:.1f}x)"
    ),
}
"""The title of each table, and the format of its cells."""


@command
def features(
    only: Annotated[str, typer.Option("--features", help="Features, comma-separated.")] = "all",
    interfaces: Annotated[str, typer.Option("--interfaces", help="Interfaces, comma-separated.")] = "all",
    languages: Annotated[str, typer.Option("--languages", help="Languages of the documents: python, typescript.")] = "all",
    sizes: Annotated[str, typer.Option("--sizes", help="Sizes of the inputs: small, large.")] = "all",
    folder: InFolder = None,
) -> None:
    """Time every feature through every interface, and list the worst gaps.

    The features are create, write, read, watch, query, ask, message, upload, import, export, migration, backfill and
    deployment. Figures of import, export and backfill are per document.

    The interfaces are the Python clients `async` and `blocking`, `javascript`, `typed` gRPC, `http`, `cli`, and the peer
    `etcd`. A dash marks a feature that an interface does not offer.

    The whole table takes a few minutes. It needs etcd, Node.js, and for TypeScript `npm install esbuild acorn`.

    Exit codes: 0 success. 1 an operation failed or had a wrong result. 2 invalid usage, or a program is missing.

    Example: moot bench features --features write,watch --languages python
    """
    from chaos.bench.features.inputs import SIZES
    from chaos.bench.features.runs import INTERFACES, bench_features
    from chaos.bench.features.stage import LANGUAGES
    from chaos.bench.features.trials import FEATURES

    columns = chosen("--interfaces", interfaces, INTERFACES)
    found = run_benchmark(
        bench_features,
        folder,
        features=chosen("--features", only, FEATURES),
        interfaces=columns,
        languages=chosen("--languages", languages, LANGUAGES),
        sizes=chosen("--sizes", sizes, SIZES),
    )
    for title, form in TABLES.items():
        say(title, "bold")
        _show_cells(found["cells"], columns, form)
    say("The worst gaps", "bold")
    grid = table(*ROW, "interface", ">x time", ">x CPU", "of")
    for gap in found["gaps"]:
        grid.add(*itemgetter(*ROW)(gap), gap["interface"], f"{gap['ratio']:,.1f}", f"{gap['cpu_ratio']:,.1f}", gap["baseline"])
    out.print(grid)


def _show_cells(cells: list[dict[str, Any]], columns: list[str], form: str) -> None:
    grid = table(*ROW, *(f">{name}" for name in columns))
    for row, members in groupby(cells, itemgetter(*ROW)):
        texts = {cell["interface"]: form.format(**cell) if "ms" in cell else "-" for cell in members}
        grid.add(*row, *(texts.get(name, "") for name in columns))
    out.print(grid)
    say("")
