"""`moot token`: how users of a secure cluster prove who they are."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any, Final

import typer

from cluster.cli.authority import Reason
from cluster.cli.lengths import length_ms
from cluster.cli.output import changing, command, if_json, note, say
from cluster.cli.reach import Cluster
from cluster.cli.space import checked_space
from cluster.client.context_file import Context
from cluster.command_errors import CommandFailed, Exit, WrongUsage
from cluster.overview.words import moment

SUFFIX: Final = ".toml"


@command
def create(
    cluster: Cluster,
    principal: Annotated[
        str,
        typer.Argument(help="For whom, for example alice@staff. The cluster needs the authority.", metavar="AGENT@AUTHORITY"),
    ],
    ttl: Annotated[str, typer.Option("--ttl", help="How long it is valid: 90s, 30m, 2h, 7d; at most 365d.", metavar="TIME")],
    spaces: Annotated[
        list[str] | None,
        typer.Option(
            "--space",
            help="Only for documents of this space. May be repeated. Without it the token is for the whole cluster.",
            metavar="SPACE",
        ),
    ] = None,
    context: Annotated[
        Path | None,
        typer.Option(
            "--context",
            help="Write a file for the user instead, with the token, the addresses of nodes and the cluster's certificate.",
            metavar="FILE.toml",
        ),
    ] = None,
) -> None:
    """Make a token for a user. Whoever has it can act as that user until it expires.

    Only the token goes to stdout, so that scripts can take it. The cluster does not keep it. With --context it goes into a file
    that has all that the user needs, for `moot context add` and for connect(context=FILE).

    A token with --space is for pages and programs that you trust with no more than that. It administers nothing, whatever the
    roles of its user.

    Exit codes: 0 done. 2 the command line is wrong, or the file cannot be written. 3 no node answers. 4 refused.

    Example: moot token create alice@staff --ttl 1h
    """
    if context is not None and context.suffix != SUFFIX:
        raise WrongUsage(
            f"here --context names a file to write, and {str(context)!r} does not end in {SUFFIX}",
            state="nothing was sent",
            next_step=f"write --context {context}{SUFFIX}; or to use that context: moot --context {context} token create ...",
        )
    wanted = [checked_space(space) for space in spaces or ()]
    answer = cluster.ask("CreateToken", principal=principal, duration_ms=length_ms(ttl), spaces=wanted)
    until = f"valid until {moment(answer.expires_at_ms)} UTC"
    row: dict[str, Any] = {"principal": principal, "expires_at_ms": answer.expires_at_ms, "spaces": wanted}
    if context is None:
        if_json(row | {"token": answer.token})
        say(answer.token)
        note(until)
        return
    try:
        Context(tuple(answer.gateway_addresses), answer.authority, answer.token).save(context)
    except OSError as error:
        raise CommandFailed(f"cannot write {context}: {error.strerror}", state="the token is lost", code=Exit.USAGE) from None
    if_json(row | {"context": str(context)})
    say(f"{context} lets {principal} in, {until}")
    say("send it by a way that nobody else reads", "dim")


@changing("moot access changes")
def revoke(
    cluster: Cluster,
    principal: Annotated[str, typer.Argument(help="Whose tokens, for example alice@staff.", metavar="AGENT@AUTHORITY")],
    reason: Reason = "",
) -> None:
    """Let no token count any more that a user has now. Open connections of the user end within a second.

    Tokens that are made later count. So somebody who logs in at a provider has to be locked out there first. Roles stay: moot
    access revoke.

    Exit codes: 0 done. 2 the command line is wrong. 3 no node answers. 4 refused.

    Example: moot token revoke alice@staff --reason "lost her laptop"
    """
    answer = cluster.ask("RevokeTokens", principal=principal, reason=reason)
    if_json({"principal": principal, "issuer": answer.issuer})
    say(f"no token that {principal} has now counts any more")
    if answer.issuer:
        say(f"new ones do: to keep this user out, lock the account at {answer.issuer}")
