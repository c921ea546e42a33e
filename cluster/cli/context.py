"""`moot context`: manages named cluster connections and their credentials."""

from __future__ import annotations

import os
import time
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any

import typer

from cluster.cli.output import command, if_json, out, say, styled, table
from cluster.cli.target_options import DEFAULT_FOLDER
from cluster.client.context_file import Context
from cluster.client.contexts import Contexts
from cluster.client.credentials import certificate_of, claims_of
from cluster.errors import ConfigurationInvalid
from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.humanize import moment
from cluster.foundation.suggestions import command_line, moot

ContextName = Annotated[str, typer.Argument(help="Context name: letters, digits, - and _.", metavar="NAME")]


@command
def add(
    name: ContextName,
    file: Annotated[
        Path | None, typer.Option("--from", help="Context file written by `moot token create --context FILE`.")
    ] = None,
    addresses: Annotated[
        list[str] | None, typer.Option("--address", help="Gateway address of a node, as host:port. Can be repeated.")
    ] = None,
    ca: Annotated[
        Path | None,
        typer.Option(
            "--ca", help="The only CA certificates to trust. Default: those of --from, or else the system's.", metavar="FILE"
        ),
    ] = None,
    token_command: Annotated[
        str,
        typer.Option(
            "--token-command", help="Command that prints a token. It is run again when the token expires.", metavar="COMMAND"
        ),
    ] = "",
    principal: Annotated[str, typer.Option("--as", help="Principal to use in a plain cluster, as agent@authority.")] = "",
    force: Annotated[bool, typer.Option("--force", help="Replace a different context with this name.")] = False,
) -> None:
    """Save a cluster connection under a name.

    Usually you pass a context file from an operator with --from. The other options override parts of that file. Without --from,
    they define the whole context. Contexts are stored in ~/.config/moot, readable only by you.

    To renew a token, repeat the command with the new file. Any other change to a saved context requires --force.

    Exit codes: 0 saved. 2 invalid usage or file, or a different context has this name.

    Example: moot context add prod --from alice.toml
    """
    saved = Contexts.of_user(os.environ)
    from_file = Context.load(file) if file is not None else None
    if from_file is None and not addresses:
        raise WrongUsage(
            "--from or --address is required", state="nothing was saved", next_step="--from FILE, or --address host:port"
        )

    context = Context(
        tuple(addresses or ()) or (from_file.addresses if from_file else ()),
        certificate_of(ca) if ca is not None else from_file.ca if from_file else "",
        "" if token_command or from_file is None else from_file.token,
        token_command=token_command,
        principal=principal or (from_file.principal if from_file and not token_command else ""),
    )
    if context.ca and not (context.token or context.token_command):
        raise WrongUsage("a secure cluster requires a token", state="nothing was saved", next_step="--token-command COMMAND")

    if not force and name in saved.names() and not _is_renewal(saved, name, context):
        raise WrongUsage(
            f"a different context is already saved as {name}", state="nothing was saved", next_step="replace it with --force"
        )

    saved.save(name, context)
    if_json(_row(name, context, saved.used))
    say(f"saved. Use it: {command_line(['--context', name, 'status'])}, or always: {moot('context use', name)}")
    if file is not None:
        say(f"delete {file}: it is no longer needed, and anyone who has it can act as you", "dim")


@command
def use(name: ContextName) -> None:
    """Set the default context for commands that do not specify a cluster.

    In a directory with a local cluster (.moot), commands still use the local cluster.

    Exit codes: 0 success. 2 no such context.

    Example: moot context use prod
    """
    Contexts.of_user(os.environ).use(name)
    if_json({"used": name})
    say(f"the default context is now {name}")
    if DEFAULT_FOLDER.exists():
        say(f"this directory has a local cluster, which takes precedence: here, add --context {name}", "yellow")


@command
def list_() -> None:
    """List the saved contexts with their addresses, principal and token expiry.

    Exit codes: 0 success.

    Example: moot context list
    """
    saved = Contexts.of_user(os.environ)
    rows = []
    for name in saved.names():
        try:
            rows.append(_row(name, saved.load(name), saved.used))
        except ConfigurationInvalid as error:
            rows.append({"name": name, "used": name == saved.used, "error": error.message})

    if_json({"contexts": rows})
    if not rows:
        say("no contexts are saved; add one: moot context add NAME --from FILE")
        return

    grid = table("", "context", "who", "=valid until (UTC)", "gateways")
    for row in rows:
        used = styled("●" if row["used"] else "", "green")
        if "error" in row:
            grid.add(used, row["name"], styled("cannot be read", "red"), "", row["error"])
            continue
        until_ms = row["expires_at_ms"]
        until = "" if until_ms is None else styled("expired", "red") if row["expired"] else moment(until_ms)
        grid.add(used, row["name"], row["principal"] or "from the token command", until, " ".join(row["addresses"]))
    out.print(grid)


@command
def remove(name: ContextName) -> None:
    """Delete a saved context and its token.

    Exit codes: 0 deleted. 2 no such context.

    Example: moot context remove prod
    """
    Contexts.of_user(os.environ).remove(name)
    if_json({"removed": name})
    say(f"{name} is deleted")


def _is_renewal(saved: Contexts, name: str, context: Context) -> bool:
    """Return whether a context differs from the saved one at most by another token of the same user."""
    try:
        earlier = saved.load(name)
    except ConfigurationInvalid:
        return False
    old = claims_of(earlier.token)
    new = claims_of(context.token)
    is_same_user = (old.sub, old.authority) == (new.sub, new.authority)
    return is_same_user and replace(earlier, token="") == replace(context, token="")


def _row(name: str, context: Context, used: str) -> dict[str, Any]:
    """Describe a context for --json, omitting its token."""
    claims = claims_of(context.token)
    by_token = f"{claims.sub}@{claims.authority}" if claims.sub and claims.authority else None
    ends = claims.exp < float("inf")
    return {
        "name": name,
        "used": name == used,
        "addresses": list(context.addresses),
        "secure": context.secure,
        "principal": context.principal or by_token,
        "expires_at_ms": int(claims.exp * 1000) if ends else None,
        "expired": ends and claims.exp <= time.time(),
        "token_command": context.token_command or None,
    }
