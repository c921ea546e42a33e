"""The option `--role`, which supplies a viewer's verdicts, and `moot doc why --denied`, which shows those of senders."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Annotated, Any, Final

import typer

from cluster.cli.doc.commands import position_json
from cluster.cli.doc.history import reading
from cluster.cli.output import if_json, one_line, out, say, shorten, table
from cluster.cli.selection import with_selection
from cluster.documents.runtime import Code
from cluster.documents.verdicts import ABSTAINED, Verdict
from cluster.errors import InvalidRequest, PermissionDenied
from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.humanize import moment
from cluster.foundation.suggestions import moot
from cluster.ids import DocumentId, Principal
from cluster.replay.roles import AssumedRoles
from cluster.replay.timeline import Step, beginning, denials, role_names
from cluster.tools.admin.history import what_of

Roles = Annotated[
    list[str] | None,
    typer.Option(
        "--role",
        help="The principal's verdict for a `read.policy_of`, which the history lacks for viewers. Repeatable.",
        metavar="NAME[=no]",
    ),
]

_VERDICTS: Final = {"yes": True, "no": False}
_DECIDED: Final = {True: "said yes", False: "said no", ABSTAINED: "abstained", None: "gave no verdict"}
_OTHER_CAUSES: Final = (
    "a document abstains if its gate denies a sender whom the policy admits, its policy fails, its code does not share the "
    "policy with {space} or has no such policy, it does not exist, or its space has another owner"
)


def roles_given(options: list[str] | None, who: Principal | None) -> AssumedRoles:
    """Parse the values of --role. Raises CommandFailed."""
    if options and who is None:
        raise WrongUsage("--role requires --as", state="nothing was read")
    given: dict[str, bool] = {}
    for option in options or ():
        name, has_value, value = option.partition("=")
        if not has_value:
            value = "yes"
        verdict = _VERDICTS.get(value)
        if verdict is None:
            raise WrongUsage(f"--role {option}: write NAME, NAME=yes or NAME=no", state="nothing was read")
        if given.setdefault(name, verdict) != verdict:
            raise WrongUsage(f"--role {name} is given as both yes and no", state="nothing was read")
    return AssumedRoles(given)


@contextmanager
def assuming(roles: AssumedRoles, exported: dict[str, Any]) -> Iterator[None]:
    """Like `reading`, for views. It checks the names of the roles, and asks for the missing ones if the gate denies access."""
    with reading():
        if roles.given:
            known = role_names(exported)
            if wrong := sorted(roles.given.keys() - known):
                listed = ", ".join(known) or "none"
                raise InvalidRequest(f"{exported['document']} has no role {wrong[0]!r}; its roles: {listed}")

        try:
            yield
        except PermissionDenied as error:
            raise missing_roles(error.message, error.reason, roles) from None


def missing_roles(what: str, reason: str, roles: AssumedRoles) -> WrongUsage:
    """Return a failure that names the options for the missing verdicts, if there are any."""
    failure = WrongUsage(what, state="nothing was changed", next_step=_options_for(roles), reason=reason)
    if roles.unknown:
        failure.details["roles_unknown"] = ",".join(sorted(roles.unknown))
    return failure


def _options_for(roles: AssumedRoles) -> str:
    return "; ".join(f"add --role {name} or --role {name}=no" for name in sorted(roles.unknown))


def roles_json(roles: AssumedRoles) -> dict[str, Any]:
    """Return the members that --json adds to a result that depends on roles."""
    if not roles.given and not roles.unknown:
        return {}
    return {"roles": roles.given, "roles_unknown": sorted(roles.unknown)}


def say_unknown(roles: AssumedRoles) -> None:
    """Warn if a result may depend on a missing verdict."""
    if roles.unknown:
        names = ", ".join(sorted(roles.unknown))
        text = f"the history has no verdicts of viewers, so whatever depends on {names} is withheld"
        say(text, "yellow", hint=_options_for(roles))


def explain_denials(exported: dict[str, Any]) -> None:
    """Print the denied commands of a history, with the policies of other documents that they consulted."""
    with reading():
        found = list(denials(exported))
        begins = beginning(exported)
    space = DocumentId.parse(exported["document"]).space
    rows = [_denial_row(denial, space) for denial in found]
    begins_json = None if begins is None else position_json(begins)
    if_json({"document": exported["document"], "begins": begins_json, "denials": rows})

    grid = table(">position", "=time (UTC)", "=who", "what", "ended", "why")
    for denial, row in zip(found, rows, strict=True):
        reasons = [f"{each['policy']} of {each['document']} {_DECIDED[each['verdict']]}" for each in row["verdicts"]]
        why = "; ".join(reasons) or "the document's own rules"
        if denial.outcome.code is not Code.DENIED:
            why = f"the handler, after {why}"
        grid.add(
            str(denial.position),
            moment(row["time_ms"], seconds=True),
            row["sender"],
            one_line(shorten(what_of(denial.row))),
            row["code"],
            why,
        )
    if rows:
        out.print(grid)
    else:
        say("no command in this history was denied", "dim")

    if begins is not None:
        say(f"the history begins at {begins}: nothing older is kept", "yellow")
    if any(each["verdict"] == ABSTAINED for row in rows for each in row["verdicts"]):
        say(_OTHER_CAUSES.format(space=space), "dim")
    next_steps = {each["document"]: each["next_step"] for row in rows for each in row["verdicts"]}
    for document, look in next_steps.items():
        say(f"to see what changed in {document}:", hint=look)
    say("denied reads and watches are not logged", "dim")


def _denial_row(denial: Step, own_space: str) -> dict[str, Any]:
    return {
        "position": position_json(denial.position),
        **{name: denial.row[name] for name in ("kind", "sender", "channel", "time_ms", "code")},
        "verdicts": [_verdict_row(source, verdict, own_space) for source, verdict in denial.verdicts.items()],
    }


def _verdict_row(source: str, verdict: Verdict | None, own_space: str) -> dict[str, Any]:
    prefix, _, key = source.partition("/")
    space, _, policy = prefix.partition(".")
    document = f"{space or own_space}/{key}"
    look = with_selection(moot("doc log", document, last=20))
    return {"document": document, "policy": policy, "verdict": verdict, "next_step": look}
