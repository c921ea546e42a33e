"""`moot access`: who may do what in a secure cluster."""

from __future__ import annotations

from typing import Annotated, Any, Final

import typer

from cluster.cli.authority import Reason
from cluster.cli.output import changing, command, if_json, out, say, table
from cluster.cli.reach import Cluster
from cluster.cli.space import checked_space
from cluster.command_errors import WrongUsage
from cluster.overview.rows import rows_of, value_of
from cluster.overview.words import moment

ROLES: Final = ("observer", "operator", "owner", "delegate")
_SCOPES: Final = {"owner": "space", "delegate": "authority"}
"""What a role is for, as its request calls it; other roles are for the whole cluster."""


PrincipalName = Annotated[str, typer.Argument(help="The user, for example alice@staff.", metavar="AGENT@AUTHORITY")]
RoleName = Annotated[
    str,
    typer.Argument(
        help="operator: everything. observer: see how the cluster is. owner:SPACE: deploy the code of a space, see and repair "
        "its documents. delegate:AUTHORITY: use documents as any of its users, but for those who have a role.",
        metavar="ROLE",
    ),
]


def role_of(text: str) -> dict[str, str]:
    """The fields of a request for `operator`, `observer`, `owner:SPACE` or `delegate:AUTHORITY`. Raises CommandFailed."""
    name, _, scope = text.partition(":")
    if name not in ROLES or (name in _SCOPES) != bool(scope):
        raise WrongUsage(
            f"{text!r} is no role",
            state="nothing was sent",
            next_step="write operator, observer, owner:SPACE or delegate:AUTHORITY, for example owner:chat",
        )
    fields = {"role": f"ROLE_{name.upper()}"}
    return fields | {_SCOPES[name]: checked_space(scope) if name == "owner" else scope} if scope else fields


def role_text(grant: Any) -> str:
    """The same as the command line has it."""
    name = value_of(grant, "role")
    scope = grant.space or grant.authority
    return f"{name}:{scope}" if scope else name


@changing("moot access list")
def grant(cluster: Cluster, principal: PrincipalName, role: RoleName, reason: Reason = "") -> None:
    """Give a role to a user. Everybody else may only use documents, as far as the documents let them.

    An owner deploys code for a space. Python runs in the processes of the nodes, where the secrets of the cluster are, so it
    can do what an operator can. WebAssembly reaches its documents alone: moot space settings SPACE --set code=wasm forbids the
    rest.

    Exit codes: 0 the user has the role, from now on or already. 2 the command line is wrong. 3 no node answers. 4 refused.

    Example: moot access grant alice@staff owner:chat --reason "writes the chat"
    """
    answer = cluster.ask("GrantRole", principal=principal, reason=reason, **role_of(role))
    _tell(principal, role, answer.changed, "has the role", "had the role already")
    if (space := role.removeprefix("owner:")) != role:
        say(
            f"Python that owners deploy can do what operators can; to forbid it: moot space settings {space} --set code=wasm",
            "dim",
        )


@changing("moot access list")
def revoke(cluster: Cluster, principal: PrincipalName, role: RoleName, reason: Reason = "") -> None:
    """Take a role away from a user. Its tokens stay valid for using documents.

    Exit codes: 0 the user does not have the role any more, or never had it. 2 the command line is wrong. 3 no node answers.
    4 refused.

    Example: moot access revoke alice@staff owner:chat
    """
    answer = cluster.ask("RevokeRole", principal=principal, reason=reason, **role_of(role))
    _tell(principal, role, answer.changed, "does not have the role any more:", "did not have the role")


def _tell(principal: str, role: str, changed: bool, now: str, before: str) -> None:
    if_json({"principal": principal, "role": role, "changed": changed})
    say(f"{principal} {now if changed else before} {role}")


@command
def list_(cluster: Cluster) -> None:
    """List the authorities, the roles of users, and the invitations that a new node can still use.

    Whoever can read the folder `secrets` of a node is an operator too, as n1@node.

    Exit codes: 0. 3 no node answers. 4 refused.

    Example: moot access list
    """
    answer = cluster.ask("ListAccess")
    if_json(
        {
            "authorities": [_authority_row(each) for each in answer.authorities],
            "roles": [{"principal": each.principal, "role": role_text(each)} for each in answer.grants],
            "invitations": rows_of(answer.invitations),
        }
    )
    if not answer.authorities:
        say("there are no users yet: moot authority add staff --cluster")
    else:
        shown = table("authority", "=since", "added by", "tokens of", "for", "spaces")
        for each in answer.authorities:
            signed = each.issuer or ("nobody" if each.anonymous else "the cluster")
            spaces = ", ".join(each.spaces) or ("none" if each.anonymous else "all")
            shown.add(each.name, moment(each.since_ms), each.by, signed, each.audience, spaces)
        out.print(shown)
    if answer.grants:
        shown = table("user", "role")
        for each in sorted(answer.grants, key=lambda each: each.principal):
            shown.add(each.principal, role_text(each))
        out.print()
        out.print(shown)
    if answer.invitations:
        shown = table("open invitation by", "=until")
        for each in answer.invitations:
            shown.add(each.by, moment(each.expires_at_ms))
        out.print()
        out.print(shown)


def _authority_row(authority: Any) -> dict[str, Any]:
    row = {"name": authority.name, "by": authority.by, "since_ms": authority.since_ms}
    more = {"issuer": authority.issuer, "audience": authority.audience, "spaces": list(authority.spaces)}
    if authority.client_id or authority.reach:
        more |= {"client_id": authority.client_id, "pages_reach": list(authority.reach)}
    if authority.anonymous:
        return row | {"anonymous": True, "spaces": list(authority.spaces)}
    return row | more if authority.issuer else row


@command
def changes(cluster: Cluster) -> None:
    """Show who changed access to the cluster, and why: the last 256 changes, the newest last.

    Exit codes: 0. 3 no node answers. 4 refused.

    Example: moot access changes
    """
    found = cluster.ask("ListAccess").changes
    if_json({"changes": rows_of(found)})
    if found:
        shown = table("=at", "by", "what", "why")
        for each in found:
            shown.add(moment(each.at_ms), each.by, each.what, each.reason)
        out.print(shown)
    else:
        say("nothing was changed yet")
