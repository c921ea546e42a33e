"""`moot token`: creates and revokes authentication tokens in a secure cluster."""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from cluster.cli.cluster_calls import Cluster, ask_first, run
from cluster.cli.durations import length_ms
from cluster.cli.output import Overwrite, Reason, changing, check_writable, command, if_json, note, say
from cluster.cli.space.commands import checked_space
from cluster.client.context_file import Context, check_address
from cluster.client.trust import cluster_authorities
from cluster.foundation.command_errors import CommandFailed, Exit, WrongUsage
from cluster.foundation.humanize import moment
from cluster.foundation.suggestions import command_line, quoted

SUFFIX: Final = ".toml"


class Trust(StrEnum):
    """The CAs that a new context trusts."""

    CLUSTER = "cluster"
    SITE = "site"
    SYSTEM = "system"


@command
def create(
    cluster: Cluster,
    principal: Annotated[
        str,
        typer.Argument(help="User, for example alice@staff. The authority must already exist.", metavar="AGENT@AUTHORITY"),
    ],
    ttl: Annotated[
        str, typer.Option("--ttl", help="Validity period, such as 90s, 30m, 2h or 7d; at most 365d.", metavar="TIME")
    ],
    spaces: Annotated[
        list[str] | None,
        typer.Option(
            "--space",
            help="Space to restrict the token to. Can be repeated. Default: the whole cluster.",
            metavar="SPACE",
        ),
    ] = None,
    context: Annotated[
        Path | None,
        typer.Option(
            "--context",
            help="Context file to write instead, with the token, the node addresses and the cluster's CA certificate.",
            metavar="FILE.toml",
        ),
    ] = None,
    gateways: Annotated[
        list[str] | None,
        typer.Option(
            "--gateway",
            help="Address to write to the context file instead of the members', such as a load balancer's. Can be repeated.",
            metavar="HOST:PORT",
        ),
    ] = None,
    trust: Annotated[
        Trust,
        typer.Option(
            "--trust",
            help="CAs that the context trusts: only the cluster's, also the root of the node's client_certificate (site), or "
            "only the client's trust store (system), as for a proxy that terminates TLS.",
        ),
    ] = Trust.CLUSTER,
    force: Overwrite = False,
) -> None:
    """Create a bearer token for a user. Anyone who has it can act as that user until it expires.

    Only the token is written to stdout, so scripts can capture it. The cluster does not store it. With --context, the token is
    written to a context file instead, for use with `moot context add` or connect(context=FILE).

    Use --space to limit a token for a page or program to specific spaces. Such a token grants no administrative access,
    regardless of the user's roles.

    Exit codes: 0 success. 2 invalid usage, or the file exists or cannot be written. 3 no node is reachable. 4 rejected.

    Example: moot token create alice@staff --ttl 1h
    """
    if context is not None and context.suffix.lower() != SUFFIX:
        raise WrongUsage(
            f"for this command, --context names a file to write, but {str(context)!r} does not end in {SUFFIX}",
            state="nothing was sent",
            next_step=f"write --context {quoted(f'{context}{SUFFIX}')}; or to use that context: "
            + command_line(["--context", str(context), "token", "create", "USER", "--ttl", "TIME"]),
        )
    if gateways and context is None:
        raise WrongUsage("--gateway requires --context FILE.toml", state="nothing was sent")
    if trust is not Trust.CLUSTER and context is None:
        raise WrongUsage("--trust requires --context FILE.toml", state="nothing was sent")
    for address in gateways or ():
        check_address(address)
    check_writable(context, force=force)

    wanted = [checked_space(space) for space in spaces or ()]
    answer = cluster.ask("CreateToken", principal=principal, duration_ms=length_ms(ttl), spaces=wanted)
    until = f"valid until {moment(answer.expires_at_ms)} UTC"
    row: dict[str, Any] = {"principal": principal, "expires_at_ms": answer.expires_at_ms, "spaces": wanted}

    if context is None:
        if_json(row | {"token": answer.token})
        say(answer.token)
        note(until)
        return

    addresses = tuple(dict.fromkeys(gateways or answer.gateway_addresses))  # members may all advertise one load balancer
    ca = _select_authorities(answer.authority, trust)
    try:
        Context(addresses, ca, answer.token).save(context)
    except OSError as error:
        raise CommandFailed(f"cannot write {context}: {error.strerror}", state="the token is lost", code=Exit.USAGE) from None

    if_json(row | {"context": str(context)})
    say(f"{context} authenticates {principal}, {until}")
    say("send it over a secure channel", "dim")
    if trust is Trust.CLUSTER and _has_site_root(answer.authority):
        note("it trusts only the cluster's CA; if your client_certificate covers its addresses, add --trust site")


def _select_authorities(offered: str, trust: Trust) -> str:
    """Return the `ca` of a context, given the CA certificates that the node offers. Raises CommandFailed."""
    if trust is Trust.SYSTEM:
        return ""
    if trust is Trust.CLUSTER:
        return cluster_authorities(offered)
    if not _has_site_root(offered):
        raise WrongUsage(
            "the node has no client_certificate, or does not know its root",
            state="nothing was written",
            next_step="add the root to the node's chain file, or use --trust system",
        )
    return offered


def _has_site_root(offered: str) -> bool:
    return cluster_authorities(offered) != offered


@changing("moot access changes")
def revoke(
    cluster: Cluster,
    principal: Annotated[str, typer.Argument(help="User, for example alice@staff.", metavar="AGENT@AUTHORITY")],
    reason: Reason = "",
) -> None:
    """Revoke all existing tokens of a user. The user's open connections are closed within a second.

    Tokens issued later are valid, so if the user logs in at an identity provider, lock the account there first. Roles are not
    affected; see `moot access revoke`.

    Exit codes: 0 success. 2 invalid usage. 3 no node is reachable. 4 rejected. 5 outcome unknown, or revoked but not yet
    archived: retry.

    Example: moot token revoke alice@staff --reason "lost her laptop"
    """
    answer = run(ask_first(cluster.routes, "RevokeTokens", principal=principal, reason=reason))
    if_json({"principal": principal, "issuer": answer.issuer})
    say(f"all existing tokens of {principal} are revoked")
    if answer.issuer:
        say(f"new tokens are still valid: to keep this user out, lock the account at {answer.issuer}")
