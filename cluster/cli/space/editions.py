"""`moot space check`: lists what a newer edition would change for some code."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Annotated, Final

import typer

from cluster.cli.cluster_calls import Cluster
from cluster.cli.output import command, if_json, say
from cluster.cli.space.commands import checked_space
from cluster.cli.space.deploy import read_bundle
from cluster.cli.space.deploy_edition import deployed_bundle, load
from cluster.documents.deploy.bundle import FORMAT_MIN, Bundle, classes_as_typed, decode
from cluster.documents.deploy.edition_changes import CHANGES
from cluster.documents.deploy.edition_choice import Choice, choose
from cluster.documents.deploy.editions import EDITIONS, NEWEST, format_named
from cluster.documents.execution.program import DocumentProgram
from cluster.errors import InvalidBundle
from cluster.foundation.command_errors import Exit, WrongUsage

HEADINGS: Final = {"rejected": "it rejects", "changed": "it changes", "fixed": "it fixes these possible disclosures"}


@command
def check(
    cluster: Cluster,
    source: Annotated[str, typer.Argument(help="Space name, or the path of code.", metavar="NAME|PATH")] = ".",
    edition: Annotated[str, typer.Option("--edition", help="The edition to move to.")] = NEWEST,
) -> Exit:
    """List what moving to a newer edition would change for a space or a project.

    The command shows the lines that the edition rejects once it is pinned, the lines that may behave differently, and the
    security fixes that the code would get. It changes nothing. A name with a dot, slash or colon is a path, and needs no
    cluster. Unpinned code is compared from the oldest edition that accepts it.

    The command searches the source. To also replay real histories, pin the edition and run `moot space deploy --check`.

    Exit codes: 0 nothing would change. 1 something would. 2 the file cannot be read. 3 no node is reachable. 4 no such space,
    or no edition accepts the code.

    Example: moot space check guestbook
    """
    try:
        target = format_named(edition, "--edition")
    except InvalidBundle as error:
        raise WrongUsage(error.message) from None

    if {".", "/", ":"}.isdisjoint(source):
        bundle = decode(deployed_bundle(cluster, checked_space(source)))
        now = Choice(bundle, load(bundle))
    else:
        with classes_as_typed(Path(source)):
            files = read_bundle(Path(source))
            now = choose(files, load, deployed=replace(files, format=FORMAT_MIN))
    if target < now.bundle.semantics:
        raise WrongUsage(f"{source} has edition {EDITIONS[now.bundle.semantics]}, which is newer than {edition}")

    found = effects(now.bundle, now.program, target)
    if_json({"from": EDITIONS[now.bundle.semantics], "to": edition, **found})

    say(f"{source}: from edition {EDITIONS[now.bundle.semantics]} to {edition}", "bold")
    for kind, lines in found.items():
        if lines:
            say("\n  ".join([f"{HEADINGS[kind]}:", *lines]))
    if not any(found.values()):
        say("no change was found that affects this code")
    if target > now.bundle.semantics:
        say(f"to move, {now.how_to_pin(target)}", "dim")

    return Exit.NO if any(found.values()) else Exit.DONE


def effects(bundle: Bundle, program: DocumentProgram, target: int) -> dict[str, list[str]]:
    """Return the effects of pinning a later edition, under the keys of `HEADINGS`."""
    changes = [change for change in CHANGES if change.since <= target and not change.applies_to(bundle)]
    changed = sorted((location, change.since, change.what) for change in changes for location in change.affected_lines(program))
    try:
        rejected = []
        remaining = choose(bundle.pinned(target), load).program.declaration.exposures
    except InvalidBundle as error:
        rejected = error.message.splitlines()
        remaining = program.declaration.exposures
    return {
        "rejected": rejected,
        "changed": [f"{file}:{line}: from {EDITIONS[since]} on, {description}" for (file, line), since, description in changed],
        "fixed": [each for each in program.declaration.exposures if each not in remaining],
    }
