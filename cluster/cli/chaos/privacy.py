"""`moot chaos privacy`: checks on generated classes that hidden values never affect a viewer. See chaos/privacy/."""

from __future__ import annotations

import random
import tempfile
from pathlib import Path
from typing import Annotated

import typer

from cluster.cli.output import command, err, if_json, say
from cluster.foundation.command_errors import Exit, WrongUsage
from cluster.foundation.humanize import counted
from cluster.foundation.suggestions import moot


@command
def privacy(
    seed: Annotated[int, typer.Option("--seed", help="Random seed for the classes and secrets.", min=0)] = 1,
    quick: Annotated[bool, typer.Option("--quick", help="Run one episode per class instead of all.")] = False,
    case: Annotated[
        str,
        typer.Option(
            "--case", help="Case to run, as named in a failure report; a pattern of revocation cells; or narrowing/FIRST-LAST."
        ),
    ] = "",
    typescript: Annotated[
        Path | None,
        typer.Option(
            "--typescript",
            help="Check the TypeScript class instead, building it under this directory, which must have moot-client installed.",
            exists=True,
            file_okay=False,
        ),
    ] = None,
) -> Exit:
    """Check that viewers cannot distinguish hidden values.

    The command generates document classes that cover all pairs of four dimensions: where a secret is stored, the rule that
    hides it, how the rule is written, and the path by which it could leak. It runs each class through scripted sequences of
    commands, called episodes. Every episode runs twice with different hidden values, and a viewer must receive identical bytes.
    It also revokes access at the source of a link while a document is evicted, full, frozen, out of balance or cut off,
    and at an organization whose policy a document uses. Finally, it checks that failures and deployments only narrow access.
    A full run takes about ten minutes, and --quick half a minute.

    Exit codes: 0 no case failed. 1 one failed, or a pair was never reached. 2 no such case.

    Example: moot chaos privacy --seed 7 --quick
    """
    from chaos.privacy.cases import Case
    from chaos.privacy.matrix import Failure, Matrix, matching
    from chaos.privacy.narrowing.trial import rounds_of_trials
    from chaos.privacy.revocation.cells import all_cells, covering_cells
    from chaos.privacy.roles import cells as roles
    from chaos.privacy.source import source_of

    def tell(failure: Failure) -> None:
        only = {"case": str(failure.case)} if typescript is None else {"typescript": typescript, "quick": quick}
        err.lines(f"{failure}\n  {moot('chaos privacy', seed=seed, **only)}")

    matrix = Matrix(seed, tell)
    unreached = []
    if cells := matching(case):
        matrix.run_revocations(cells)
    elif case:
        try:
            parsed_case = Case.parse(case)
        except ValueError as error:
            raise WrongUsage(str(error), next_step="moot chaos privacy --quick") from None
        err.lines(source_of(parsed_case.shape))
        matrix.run_class(parsed_case.shape, [parsed_case])
    elif typescript is not None:
        with tempfile.TemporaryDirectory(prefix="moot-privacy-", dir=typescript) as project:
            matrix.run_typescript(Path(project), every_episode=not quick)
    else:
        matrix.run_cover(every_episode=not quick)
        if quick:
            matrix.run_revocations(covering_cells(random.Random(seed)))
            matrix.run_revocations(roles.sampled_cells(random.Random(seed)))
        else:
            matrix.run_revocations(all_cells())
            matrix.run_revocations(roles.all_cells())
        matrix.run_revocations(rounds_of_trials(seed, 1 if quick else 20))
        unreached = [" with ".join(f"{dimension} {value!r}" for dimension, value in pair) for pair in matrix.unreached]
    failures = [{"case": str(each.case), "checker": each.checker, "report": each.report} for each in matrix.failures]
    refused = {"/".join(shape): reason for shape, reason in matrix.refused.items()}
    if_json(
        {
            "classes": len(matrix.ran),
            "episodes": matrix.episodes,
            "refused": refused,
            "unreached": unreached,
            "failures": failures,
        }
    )
    for pair in unreached:
        say(f"never reached: {pair}")
    say(
        f"{counted(matrix.episodes, 'episode')}, {counted(len(failures), 'failure')}. "
        f"Classes: {len(matrix.ran)} ran, {len(refused)} refused by deploy."
    )
    return Exit.NO if failures or unreached else Exit.DONE
