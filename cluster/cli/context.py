"""`moot context`: clusters that you use, with the proof of who you are, under names."""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import Annotated, Any

import typer

from cluster.cli.output import command, if_json, out, say, styled, table
from cluster.cli.target_options import DEFAULT_FOLDER
from cluster.client.context_file import Context
from cluster.client.contexts import Contexts
from cluster.client.credentials import certificate_of, claims_of
from cluster.command_errors import WrongUsage
from cluster.errors import ConfigurationInvalid
from cluster.overview.words import moment

ContextName = Annotated[str, typer.Argument(help="The name of the context: letters, digits, - and _.", metavar="NAME")]


@command
def add(
    name: ContextName,
    file: Annotated[
        Path | None, typer.Option("--from", help="A context file, as moot token create --context FILE writes it.")
    ] = None,
    addresses: Annotated[
        list[str] | None, typer.Option("--address", help="A node's gateway, host:port; repeat it for several.")
    ] = None,
    ca: Annotated[
        Path | None, typer.Option("--ca", help="The cluster's certificate. Default: public authorities.", metavar="FILE")
    ] = None,
    token_command: Annotated[
        str,
        typer.Option(
            "--token-command", help="A command that prints a token. It runs again when the token expires.", metavar="COMMAND"
        ),
    ] = "",
    principal: Annotated[str, typer.Option("--as", help="For a plain cluster: who you are, agent@authority.")] = "",
) -> None:
    """Save a cluster under a name, or replace what has this name.

    Everything is in the file that you were sent: --from. Other options replace parts of it, or do without a file. What is saved
    lies in ~/.config/moot, where only you can read it.

    Exit codes: 0 saved. 2 the command line or the file is wrong.

    Example: moot context add prod --from alice.toml
    """
    saved = Contexts.of_user(os.environ)
    given = Context.load(file) if file is not None else None
    if given is None and not addresses:
        raise WrongUsage("say where the cluster is", state="nothing was saved", next_step="--from FILE, or --address host:port")
    context = Context(
        tuple(addresses or ()) or (given.addresses if given else ()),
        certificate_of(ca) if ca is not None else given.ca if given else "",
        "" if token_command or given is None else given.token,
        token_command=token_command,
        principal=principal or (given.principal if given and not token_command else ""),
    )
    if context.ca and not (context.token or context.token_command):
        raise WrongUsage("a secure cluster wants a token", state="nothing was saved", next_step="--token-command COMMAND")
    saved.save(name, context)
    if_json(_row(name, context, saved.used))
    say(f"saved. Use it: moot --context {name} status, or always: moot context use {name}")
    if file is not None:
        say(f"{file} is not needed any more, and whoever has it can act as you: delete it", "dim")


@command
def use(name: ContextName) -> None:
    """Use a context for all commands that name no cluster.

    In a folder with a local cluster (.moot), commands go on to use that one.

    Exit codes: 0 done. 2 there is no such context.

    Example: moot context use prod
    """
    Contexts.of_user(os.environ).use(name)
    if_json({"used": name})
    say(f"moot talks to {name} now")
    if DEFAULT_FOLDER.exists():
        say(f"but not in this folder, which has a local cluster: here, add --context {name}", "yellow")


@command
def list_() -> None:
    """List the saved contexts: where they lead, who you are there, and until when.

    Exit codes: 0.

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
        say("there are none: moot context add NAME --from FILE")
        return
    shown = table("", "context", "who", "=valid until (UTC)", "gateways")
    for row in rows:
        used = styled("●" if row["used"] else "", "green")
        if "error" in row:
            shown.add(used, row["name"], styled("cannot be read", "red"), "", row["error"])
            continue
        until_ms = row["expires_at_ms"]
        until = "" if until_ms is None else styled("expired", "red") if row["expired"] else moment(until_ms)
        shown.add(used, row["name"], row["principal"] or "as the command says", until, " ".join(row["addresses"]))
    out.print(shown)


@command
def remove(name: ContextName) -> None:
    """Delete a saved context, with its token.

    Exit codes: 0 deleted. 2 there is no such context.

    Example: moot context remove prod
    """
    Contexts.of_user(os.environ).remove(name)
    if_json({"removed": name})
    say(f"{name} is deleted")


def _row(name: str, context: Context, used: str) -> dict[str, Any]:
    """A context without its token."""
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
