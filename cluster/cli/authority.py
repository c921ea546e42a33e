"""`moot authority`: who vouches for the users of a secure cluster."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from cluster.cli.output import changing, err, if_json, say, styled
from cluster.cli.reach import Cluster
from cluster.cli.space import checked_space
from cluster.client.credentials import certificate_of
from cluster.command_errors import WrongUsage
from cluster.errors import InvalidRequest
from cluster.text_files import utf8_of

Reason = Annotated[str, typer.Option("--reason", help="Why, for those who read `moot access changes`.", metavar="TEXT")]


EVERY_CLIENT: Final = "account"
"""The audience that Keycloak gives the tokens of all clients."""


@changing("moot access list")
def add(
    cluster: Cluster,
    name: Annotated[str, typer.Argument(help="Its name, the second half of its users: staff for alice@staff.", metavar="NAME")],
    by_cluster: Annotated[
        bool, typer.Option("--cluster", help="The cluster itself signs the tokens of these users: moot token create.")
    ] = False,
    anonymous: Annotated[
        bool,
        typer.Option(
            "--anonymous",
            help="Nobody signs anything: requests for pages of --spaces need no token. Without --spaces they need one again.",
        ),
    ] = False,
    issuer: Annotated[
        str,
        typer.Option(
            "--issuer",
            help="These users log in elsewhere, with OpenID Connect: the address of the issuer, as its tokens have it (iss).",
            metavar="URL",
        ),
    ] = "",
    audience: Annotated[
        str, typer.Option("--audience", help="For whom the issuer has to make these tokens (aud).", metavar="AUDIENCE")
    ] = "",
    keys: Annotated[
        Path | None,
        typer.Option(
            "--keys",
            help="The public keys of the issuer, a JWK Set, for nodes that do not reach it. Otherwise they fetch them.",
            metavar="FILE.json",
        ),
    ] = None,
    ca: Annotated[
        Path | None,
        typer.Option(
            "--ca",
            help="The certificate of the authority that signs that of the issuer, if it is a private one. That of the cluster "
            "stands before the command: moot --ca FILE authority add.",
            metavar="FILE.pem",
        ),
    ] = None,
    spaces: Annotated[
        list[str] | None,
        typer.Option(
            "--spaces",
            help="Let these users use documents of these spaces only: --spaces chat,cards. Without it those of all.",
            metavar="SPACES",
        ),
    ] = None,
    client_id: Annotated[
        str,
        typer.Option(
            "--client-id",
            help="Let people log in there from pages of the cluster: the id of these pages at the issuer.",
            metavar="ID",
        ),
    ] = "",
    reach: Annotated[
        list[str] | None,
        typer.Option(
            "--pages-reach",
            help="Let these pages connect to further addresses: --pages-reach https://api.login.example.",
            metavar="ORIGINS",
        ),
    ] = None,
    reason: Reason = "",
) -> None:
    """Add an authority to a secure cluster. Users are known by their name and their authority, as alice@staff.

    Its users may use documents, as far as the documents let them. More needs a role: moot access grant.

    With --issuer people log in at Firebase, Auth0, Keycloak, Supabase or another provider, and show its tokens here. Their name
    is the id that they have there. Add the same issuer again to change what else you said.

    With --client-id pages of the cluster have a login: client.login(). Let the issuer send people back to https://NODE/-/login.

    With --anonymous whoever comes without a token is anyone@NAME. That is for pages and hooks which all the world may use.

    Exit codes: 0 the cluster has it, from now on or already. 2 the command line or a file is wrong. 3 no node answers.
    4 refused.

    Example: moot authority add staff --cluster; moot authority add acme --issuer https://login.example/ --audience chat
    """
    signers = (by_cluster, anonymous, bool(issuer)).count(True)
    if signers != 1:
        raise WrongUsage(
            "who signs the tokens of these users?" if not signers else "the cluster signs these tokens, an issuer, or nobody",
            state="nothing was sent",
            next_step=f"the cluster: moot authority add {name} --cluster; a provider: --issuer URL --audience AUDIENCE; "
            "nobody: --anonymous --spaces SPACES",
        )
    if bool(issuer) != bool(audience) or (not issuer and (keys or ca or client_id or reach)) or (by_cluster and spaces):
        raise WrongUsage(
            "--issuer and --audience belong together, and --keys, --ca, --spaces, --client-id and --pages-reach to them",
            state="nothing was sent",
            next_step=f"moot authority add {name} --issuer URL --audience AUDIENCE",
        )
    named = [checked_space(space) for each in spaces or () for space in each.split(",")]
    request: dict[str, Any] = {"name": name, "reason": reason, "spaces": named, "anonymous": anonymous}
    if issuer:
        request |= {"issuer": issuer, "audience": audience}
        request |= {"client_id": client_id, "reach": [origin.strip() for each in reach or () for origin in each.split(",")]}
        request |= {"keys": _key_set(keys), "ca": certificate_of(ca) if ca is not None else ""}
    answer = cluster.ask("AddAuthority", **request)
    if_json({"authority": name, "changed": answer.changed})
    if not answer.changed:
        say(f"the cluster has the authority {name} already")
    elif issuer:
        say(f"the cluster knows users of {name}, by the tokens that {issuer} gives them for {audience}")
        say(f"they may use documents of {', '.join(named) or 'all spaces'}")
        if client_id:
            say("next: let the issuer send people back to /-/login at the addresses of your pages")
    elif anonymous and named:
        say(f"whoever has no token is anyone@{name} now, in pages of {', '.join(named)}")
    elif anonymous:
        say(f"all pages need a token\nnext: moot authority add {name} --anonymous --spaces SPACES opens those of some spaces")
    else:
        say(f"the cluster knows users of {name}\nnext: moot token create alice@{name} --ttl 1h")
    if audience == EVERY_CLIENT:
        err.print(
            styled("warning:", "yellow")
            + " Keycloak makes tokens for `account` for all clients of the realm, so whoever logs in to any of"
        )
        err.print("them is let in here. Give your client an audience mapper, and add the authority again with that audience.")


@changing("moot access list")
def remove(
    cluster: Cluster,
    name: Annotated[str, typer.Argument(help="Its name, as in moot access list.", metavar="NAME")],
    reason: Reason = "",
) -> None:
    """Remove an authority. The cluster takes no tokens of its users any more, and ends what they have open.

    Their roles go, too. Documents keep what these users wrote, under their names. So a name never goes to another issuer; the
    same one can be added again, and then its tokens count that have not expired.

    Operators whom you remove so get in again on the machine of a node: moot --node-data DIR.

    Exit codes: 0 removed. 3 no node answers. 4 refused: there is no authority of this name, or nodes are too old.

    Example: moot authority remove acme --reason "their keys were stolen"
    """
    answer = cluster.ask("RemoveAuthority", name=name, reason=reason)
    if_json({"authority": name, "changed": answer.changed})
    say(f"nobody gets in any more as a user of {name}")


def _key_set(path: Path | None) -> bytes:
    """The JWK Set in a file; empty for none. Raises WrongUsage, which names the file."""
    if path is None:
        return b""
    from cluster.security.key_sets import read_key_set

    try:
        keys = utf8_of(Path(os.path.expanduser(path)).read_bytes())
        read_key_set(keys)
    except (OSError, UnicodeDecodeError) as error:
        why = error.strerror if isinstance(error, OSError) else "it is no text"
        raise WrongUsage(f"cannot read {path}: {why}", state="nothing was sent") from None
    except InvalidRequest as error:
        raise WrongUsage(f"{path}: {error.message}", state="nothing was sent") from None
    return keys
