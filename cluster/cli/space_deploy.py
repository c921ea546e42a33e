"""`moot space deploy`, `rollback`, `retry`: changes the code of a space, for all or some of its documents."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from cluster.cli.output import changing, if_json, in_terminal, print_json, say, styled, wants_json
from cluster.cli.reach import Cluster
from cluster.cli.space import SpaceName, checked_space
from cluster.cli.space_check import check_code, say_doubts
from cluster.client import Client
from cluster.command_errors import CommandFailed, Exit, WrongUsage
from cluster.documents.deploy.bundle import Bundle, classes_as_typed, code_hash, format_of, from_path
from cluster.errors import Applied, ClusterError, CodeMissing, OutcomeUnknown, Unavailable, UnknownSpace
from cluster.overview.rows import row_of
from cluster.typescript.building import build, is_typescript

CodePath = Annotated[Path, typer.Argument(help="A Python file, FILE.py:Class, or the folder of a package or project.")]
CALL_TIMEOUT_MS: Final = 30_000
"""A node answers earlier, also if it still compiles."""
COMPILING_S_MAX: Final = 600
"""A node gives up after 120 seconds of computing, which take longer on a busy machine."""


def read_bundle(path: Path) -> Bundle:
    """The bundle of a file or a directory. TypeScript is built. Raises CommandFailed if it cannot be read, or InvalidBundle."""
    try:
        build(path)
        return from_path(path)
    except OSError as error:
        raise WrongUsage(f"cannot read {path}: {error.strerror}", state="nothing was deployed") from None


def plan_of(text: str) -> dict[str, Any]:
    """The plan that --plan names, for AdminService. text: `all`, `keys A,B`, `prefix P` or `percent N`."""
    kind, _, value = text.strip().partition(" ")
    value = value.strip()
    if kind == "all" and not value:
        return {}
    if kind == "keys" and value:
        return {"keys": [key for key in value.replace(",", " ").split() if key]}
    if kind == "prefix" and value:
        return {"prefix": value}
    if kind == "percent" and value.isascii() and value.isdigit() and int(value) <= 100:
        return {"percent": int(value)}
    raise WrongUsage(
        f"a plan is `all`, `keys A,B`, `prefix P` or `percent 0..100`, not {text!r}",
        state="nothing was deployed",
    )


@changing("moot space show {name}")
def deploy(
    cluster: Cluster,
    name: SpaceName,
    file: CodePath,
    plan: Annotated[
        str, typer.Option("--plan", help="Documents that get the code: all, 'keys A,B', 'prefix P' or 'percent N'.")
    ] = "all",
    check: Annotated[
        bool, typer.Option("--check", help="Change nothing. Run real histories with the new code, and show the differences.")
    ] = False,
    sample: Annotated[int, typer.Option("--sample", help="With --check: how many documents to check.", min=1, max=10_000)] = 20,
    force: Annotated[
        bool, typer.Option("--force", help="Deploy even if the new code refuses messages that the old code accepts.")
    ] = False,
    drop_fields: Annotated[
        bool, typer.Option("--drop-fields", help="Deploy even if documents lose what they hold in fields that end.")
    ] = False,
) -> Exit:
    """Deploy a document type, or a new version of it.

    Each document gets the new code when it is used next, by one logged command. The code is refused, with a list of findings,
    if it might not run identically on all nodes, or if a changed field needs an upgrade hook that is missing.

    If documents hold values in a field that ends, or clients read a public name that ends, the command says so and asks.
    Without a terminal it refuses to lose values, unless you say --drop-fields. A renamed field keeps them with `was`.

    Python runs in the processes of the nodes, with the rights that these have: deploy none that you would not run there. Code
    in WebAssembly reaches nothing but its document.

    With --check nothing is changed: the histories of some documents run with the new code on this machine, and the differences
    are shown. In both cases it names links between spaces that have nothing with this code, and messages that are not taken,
    because something is missing or has another type; also views whose caller chooses a principal, if that may be a mistake.

    Exit codes: 0 deployed, or this code was deployed already; with --check, no differences. 1 with --check: differences. 2 the
    file cannot be read. 3 no node answers. 4 the code is refused, nothing changed. 5 not known: moot space show NAME.

    Example: moot space deploy guestbook guestbook.py --check; moot space deploy guestbook guestbook.py --plan 'percent 10'
    """
    checked_space(name)
    chosen = plan_of(plan)
    files = read_bundle(file)
    bundle, was = files.encode(), ".was()" if is_typescript(file) else "was="
    with classes_as_typed(file):
        if check:
            return check_code(name, bundle, sample, force, cluster)
        order = {"space": name, "bundle": bundle, "plan": chosen, "force": force}
        judged = _deploy(cluster, **order, drop_fields=drop_fields, check_only=True)
        agreed = _agreed(judged, drop_fields, force, was)
        answer = _deploy(cluster, **order, drop_fields=agreed)
    row = {**row_of(answer.space), "changed": answer.changed, "fields_dropped": list(answer.fields_dropped)}
    if wants_json():
        print_json({**row, "warnings": list(judged.warnings)})
    elif answer.changed:
        whom = "" if not chosen else f" for {plan}"
        say(styled(name, "bold") + f" runs {code_hash(bundle).hex()[:12]} now{whom} (deployment {row['deployments']})")
        if files.manifest and not is_typescript(file):
            say("new documents wait until most nodes have compiled it", "dim")
        _say_dropped(row["fields_dropped"])
        if row["fields_dropped"]:
            say(f"back     write {was} on the new fields, deploy that, then: moot space restore-fields {name}", "dim")
        say_doubts(name, bundle, cluster)
        say(f"try      moot space show {name}; moot doc create {name}/KEY", "dim")
    else:
        say(f"{name} ran this code already ({row['code_hash'][:12]})")
        deployed = cluster.ask("GetBundle", code_hash=answer.space.code_hash).bundle
        if format_of(deployed) != format_of(bundle):
            say("it keeps the rules of the release that deployed it; raise its version to get those of today", "dim")
    return Exit.DONE


def _deploy(cluster: Cluster, **fields: Any) -> Any:
    return cluster.call(lambda client: deployed(client, **fields), call_timeout_ms=CALL_TIMEOUT_MS)


async def deployed(client: Client, **fields: Any) -> Any:
    """The answer to a deployment. It is asked for again while nodes compile: a module with an interpreter takes long.

    It is also asked for again if the answer was lost with its node. To deploy the newest code again changes nothing.
    """
    until = time.monotonic() + COMPILING_S_MAX
    while True:
        try:
            return await client.admin("DeploySpace", **fields)
        except CodeMissing:
            if time.monotonic() >= until:
                raise
        except (Unavailable, OutcomeUnknown) as error:
            if error.applied is Applied.NO or time.monotonic() >= until or await _is_replaced(client, **fields):
                raise


async def _is_replaced(client: Client, space: str, bundle: bytes, **_: Any) -> bool:
    """Whether the space may have had this code and have newer code by now, which must not be undone."""
    wanted = code_hash(bundle)
    try:
        told: Any = await client.admin("GetSpace", space=space)
    except UnknownSpace:
        return False
    except ClusterError:
        return True
    return told.space.code_hash != wanted and any(each.code_hash == wanted for each in told.timeline)


def _agreed(judged: Any, drop_fields: bool, force: bool, was: str) -> bool:
    """Whether documents may lose what they hold. judged: the answer to the same deployment as a check. was: what renames a
    field in its language. Raises CommandFailed if they would and nobody agrees.
    """
    loses = bool(judged.fields_dropped) and not drop_fields
    # A node of an earlier release only names the fields.
    told = "\n".join(judged.warnings) or f"documents would lose {', '.join(judged.fields_dropped)}; a renamed field needs {was}"
    if not loses and (force or not judged.warnings):
        return drop_fields
    asks = not wants_json() and in_terminal()
    if asks or not loses:
        say(told, "yellow")
        if not asks or typer.confirm("Deploy it all the same?", err=True):
            return drop_fields or loses
    raise CommandFailed(
        f"the code was not deployed:\n{told}" if not asks else "the code was not deployed",
        state="nothing was changed",
        next_step=f"write {was} on renamed fields; or --drop-fields" if loses else "",
        code=Exit.REFUSED,
        reason="FIELDS_LOST" if loses else "NOT_AGREED",
    )


def _say_dropped(fields: list[str]) -> None:
    if fields:
        say(f"documents that get it lose {', '.join(fields)}", "yellow")


@changing("moot space show {name}")
def rollback(
    cluster: Cluster,
    name: SpaceName,
    drop_fields: Annotated[
        bool | None,
        typer.Option(
            "--drop-fields/--keep-fields",
            help="Whether to roll back if documents lose fields that the earlier code lacks.",
            show_default="asks in a terminal, else drops them",
        ),
    ] = None,
) -> None:
    """Withdraw the newest code of a space, and deploy the code before it again, for all documents.

    Documents with the new code go back when they are used next, if that needs no upgrade hook. If it does need one, they keep
    the new code until a later deployment, and keep serving.

    Documents that go back lose the fields that only the new code has, with all values, also those that a hook took from older
    fields. In a terminal the command names these fields and asks first.

    Exit codes: 0 done. 3 no node answers. 4 there is no earlier code, or documents would lose fields that you keep. 5 not
    known: moot space show NAME.

    Example: moot space rollback guestbook
    """
    checked_space(name)
    asks = drop_fields is None and not wants_json() and in_terminal()
    answer = cluster.ask("RollbackSpace", space=name, keep_fields=asks or drop_fields is False)
    if answer.held_back:
        would = f"documents would lose {', '.join(answer.fields_dropped)}, with all values"
        if not asks or not typer.confirm(f"{would}. Roll back?", err=True):
            raise CommandFailed(
                would,
                state="nothing was changed",
                next_step=f"moot space rollback {name} --drop-fields",
                code=Exit.REFUSED,
                reason="FIELDS_LOST",
            )
        answer = cluster.ask("RollbackSpace", space=name)
    row = {**row_of(answer.space), "returns": answer.returns, "fields_dropped": list(answer.fields_dropped)}
    if_json(row)
    say(styled(name, "bold") + f" runs {row['code_hash'][:12]} again (deployment {row['deployments']})")
    if answer.returns:
        say("documents that have the withdrawn code go back when they are used next")
        _say_dropped(row["fields_dropped"])
        say(f"values that the withdrawn code dropped come back with: moot space restore-fields {name}", "dim")
    else:
        say(
            "documents that have the withdrawn code stay on it: going back would need a hook. Deploy a later version.", "yellow"
        )


@changing("moot space show {name}")
def retry(cluster: Cluster, name: SpaceName) -> None:
    """Retry failed upgrades of documents, each when the document is used next.

    Exit codes: 0 done. 3 no node answers. 4 there is no such space.

    Example: moot space retry guestbook
    """
    checked_space(name)
    row = row_of(cluster.ask("RetryUpgrades", space=name).space)
    if_json(row)
    say(f"documents of {name} whose upgrade failed are tried again when they are used next")
