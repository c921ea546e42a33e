"""`moot doc show`, `diff`, `why`, `audit`: read-only commands that compute earlier states of a document from its history.

Each command either fetches the history from a running cluster or reads a file written by `moot doc log --export`.
"""

from __future__ import annotations

import json
from typing import Annotated, Any, Final

import typer
from rich.text import Text

from cluster.cli.cluster_calls import Cluster
from cluster.cli.doc.commands import position_json
from cluster.cli.doc.history import Source, history_of, reading, state_of
from cluster.cli.doc.roles import Roles, assuming, explain_denials, missing_roles, roles_given, roles_json, say_unknown
from cluster.cli.output import command, if_json, one_line, out, print_json, say, shorten, show_json, table, wants_json
from cluster.errors import InvalidName, InvalidRequest
from cluster.foundation.command_errors import Exit, WrongUsage
from cluster.foundation.humanize import counted, moment
from cluster.ids import Principal
from cluster.replay.audit import ANSWER, EVENTS, Audit, audit
from cluster.replay.timeline import ABSENT, Cause, at, causes, difference, shown
from cluster.tools.admin.history import what_of

Epoch = Annotated[int, typer.Option("--epoch", help="Epoch; 0 for the latest.", min=0)]
Viewer = Annotated[
    str | None, typer.Option("--as", help="Principal whose view to use. Default: the full state, including private fields.")
]


_NAMED: Final = {ANSWER: "the answer to its command", EVENTS: "the events that it was sent"}
"""Labels for the audit differences that are outside the view, by path."""


def principal_named(name: str | None) -> Principal | None:
    """Parse the principal of an option, or return None if it was not given. Raises CommandFailed."""
    if name is None:
        return None
    try:
        return Principal.parse(name)
    except InvalidName as error:
        raise WrongUsage(error.message, state="nothing was read", reason=error.reason) from None


@command
def show(
    cluster: Cluster,
    source: Source,
    index: Annotated[int, typer.Option("--at", help="Index in the document's history; 0 for the latest.", min=0)] = 0,
    viewer: Viewer = None,
    epoch: Epoch = 0,
    role: Roles = None,
) -> None:
    """Show a document as it was at an earlier position.

    Exit codes: 0 success. 2 no such position, or the gate denied the principal. 3 no node is reachable. 4 no such document.

    Example: moot doc show chat/lobby --at 17 --as alice@acme; moot doc show lobby.json --at 17
    """
    who = principal_named(viewer)
    roles = roles_given(role, who)
    exported = state_of(source, cluster, epoch, index)
    with assuming(roles, exported):
        position, instance = at(exported, index, epoch)
        value = shown(instance, who, roles=roles)
    if_json(
        {"document": exported["document"], "position": position_json(position), "as": viewer, "value": value}
        | roles_json(roles)
    )
    say(f"{exported['document']} at {position}, {f'as {viewer} saw it' if viewer else 'its whole state'}", "dim")
    show_json(value)
    say_unknown(roles)


@command
def diff(
    cluster: Cluster,
    source: Source,
    first: Annotated[int, typer.Option("--from", help="Start index.", min=1)],
    last: Annotated[int, typer.Option("--to", help="End index; 0 for the latest.", min=0)] = 0,
    viewer: Viewer = None,
    epoch: Epoch = 0,
    role: Roles = None,
) -> None:
    """Show the changes between two positions of a document as a JSON Patch.

    Exit codes: 0 success, even if nothing changed. 2 no such position. 3 no node is reachable. 4 no such document.

    Example: moot doc diff chat/lobby --from 3 --to 9 --as alice@acme
    """
    who = principal_named(viewer)
    roles = roles_given(role, who)
    exported = history_of(source, cluster, (epoch, first), (epoch, last))
    with assuming(roles, exported):
        before, after, patch = difference(exported, first, last, who, epoch, roles)

    if_json(
        {
            "document": exported["document"],
            "from": position_json(before),
            "to": position_json(after),
            "as": viewer,
            "patch": patch,
            **roles_json(roles),
        }
    )
    say(f"{exported['document']} from {before} to {after}: {counted(len(patch), 'change')}", "dim")
    show_patch(patch)
    say_unknown(roles)


def show_patch(patch: list[dict[str, Any]]) -> None:
    """Print a JSON Patch as a table."""
    changes = table("what", "path", "value")
    for operation in patch:
        value = {name: each for name, each in operation.items() if name not in ("op", "path")}
        changes.add(operation["op"], operation["path"], _short(value.get("value", value)))
    if patch:
        out.print(changes)


@command
def why(
    cluster: Cluster,
    source: Source,
    path: Annotated[str | None, typer.Argument(help="JSON pointer into the state, such as /board/4.")] = None,
    denied: Annotated[bool, typer.Option("--denied", help="Explain the denied commands instead of a value.")] = False,
) -> None:
    """Show every command that changed a value in a document, or why commands were denied.

    Each row has the sender, the time, and the value before and after. With --denied, it names the policies of other documents
    that the command consulted, and their verdicts.

    Exit codes: 0 success. 2 invalid path. 3 no node is reachable. 4 no such document.

    Example: moot doc why tictactoe/final /board/4; moot doc why tickets/t1 --denied
    """
    if denied == (path is not None):
        raise WrongUsage("exactly one of PATH and --denied is required", state="nothing was read")
    exported = history_of(source, cluster)
    if path is None:
        explain_denials(exported)
        return
    with reading():
        found = causes(exported, path)
    if wants_json():
        print_json({"document": exported["document"], "path": path, "causes": [_cause_row(cause) for cause in found]})
        return
    shown_causes = table(">position", "=time (UTC)", "=who", "what", "before", "after")
    for cause in found:
        row = cause.row
        cells = [one_line("" if value is ABSENT else _short(value)) for value in (cause.before, cause.after)]
        shown_causes.add(
            str(cause.position), moment(row["time_ms"], seconds=True), row["sender"], one_line(shorten(what_of(row))), *cells
        )
    out.print(shown_causes) if found else say(f"nothing has set {path}", "dim")


def _cause_row(cause: Cause) -> dict[str, Any]:
    row = cause.row
    values = {"before": cause.before, "after": cause.after}
    return {
        "position": position_json(cause.position),
        "kind": row["kind"],
        "sender": row["sender"],
        "channel": row["channel"],
        "payload": _payload_of(row),
        "time_ms": row["time_ms"],
    } | {name: value for name, value in values.items() if value is not ABSENT}


def _payload_of(row: dict[str, Any]) -> Any:
    """Return the payload of a command. A thaw is shown without its checkpoint, which contains the whole document."""
    payload = json.loads(row["payload"] or "{}")
    return {name: each for name, each in payload.items() if name != "record"} if row["kind"] == "thaw" else payload


@command
def audit_(
    cluster: Cluster,
    source: Source,
    viewer: Annotated[str, typer.Option("--who", help="Principal who must not learn the secret.")],
    secret: Annotated[int, typer.Option("--secret", help="Index of the command that contains the secret.", min=1)],
    payload: Annotated[
        str | None,
        typer.Option(
            "--payload",
            help="Replacement parameters for that command, as a JSON object. Default: altered copies of its values.",
        ),
    ] = None,
    epoch: Epoch = 0,
    role: Roles = None,
) -> Exit:
    """Check that a secret never leaked to a principal.

    The audit alters the command that contains the secret, replays the history, and compares the views, events and responses
    that the principal received. If these are byte-identical to the originals at every position, they do not depend on the
    altered values. The replay fires the alarms that the altered state sets, which may differ from the original ones. The audit
    also lists the document's computed views for you to review, because they can read private fields and reveal data on purpose.

    Exit codes: 0 no difference. 1 a difference was found (the first is shown). 2 the command at --secret has no values to
    alter, or the result depends on a missing verdict. 3 no node is reachable. 4 no such document.

    Example: moot doc audit cards/table --who ben@acme --secret 5
    """
    who = principal_named(viewer)
    assert who is not None
    roles = roles_given(role, who)
    exported = history_of(source, cluster)
    with assuming(roles, exported):
        found = audit(exported, who, secret, payload, epoch, roles)
    if roles.unknown and not found.differing:
        names = ", ".join(sorted(roles.unknown))
        what = f"what {who} received depends on {names}, and the history has no verdicts of viewers"
        raise missing_roles(what, InvalidRequest.reason, roles)

    if wants_json():
        print_json(_audit_row(exported["document"], found))
        return Exit.DONE if found.hidden else Exit.NO

    say(f"the payload of command {found.changed} was changed from {shorten(found.was)} to {shorten(found.became)}", "dim")
    say(f"views with access to private fields: {', '.join(found.views) or 'nothing'}", "dim")
    for each in found.repairs:
        say(f"changed by hand at {each.position} by {each.sender}: {shorten(each.reason)}", "yellow")
    if found.unmatched:
        say(
            f"{counted(found.unmatched, 'command')} ran in only one of both histories: positions show that something happened",
            "yellow",
        )

    if found.hidden:
        same = counted(found.viewed, "position is", "positions are")
        say(Text.assemble(("hidden", "bold green"), f"  {same} the same for {viewer}, byte for byte"))
        return Exit.DONE

    viewed = counted(found.viewed, "position")
    differ = f"{viewer} sees another state at {found.differing} of {viewed}, first at {found.first}:"
    say(Text.assemble(("seen", "bold red"), f"  {differ}"))
    for operation in found.seen:
        say(f"  {_NAMED.get(operation['path'], operation['path'])}")
    say_unknown(roles)
    return Exit.NO


def _audit_row(document: str, found: Audit) -> dict[str, Any]:
    return {
        "document": document,
        "who": found.who,
        "changed": position_json(found.changed),
        "was": json.loads(found.was),
        "became": json.loads(found.became),
        "hidden": found.hidden,
        "positions": found.viewed,
        "unmatched": found.unmatched,
        "differing": found.differing,
        "first": position_json(found.first) if found.first is not None else None,
        "seen": found.seen,
        "views": found.views,
        "repairs": [
            {"position": position_json(each.position), "sender": each.sender, "reason": each.reason} for each in found.repairs
        ],
        **roles_json(found.roles),
    }


def _short(value: Any) -> str:
    return shorten(json.dumps(value, ensure_ascii=False))
