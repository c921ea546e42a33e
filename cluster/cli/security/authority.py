"""`moot authority`: manages the identity providers that a secure cluster trusts."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from cluster.cli.cluster_calls import Cluster
from cluster.cli.output import Reason, changing, err, if_json, say, styled
from cluster.cli.space.commands import checked_space
from cluster.client.credentials import certificate_of
from cluster.errors import InvalidRequest
from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.text_files import json_of, utf8_of

EVERY_CLIENT: Final = "account"
"""The audience that Keycloak puts in the tokens of every client."""


@changing("moot access list")
def add(
    cluster: Cluster,
    name: Annotated[str, typer.Argument(help="Authority name: staff in alice@staff.", metavar="NAME")],
    by_cluster: Annotated[
        bool, typer.Option("--cluster", help="Let the cluster sign these users' tokens (see `moot token create`).")
    ] = False,
    anonymous: Annotated[
        bool,
        typer.Option(
            "--anonymous",
            help="Allow HTTP requests without a token in --spaces. Without --spaces, turn anonymous access off.",
        ),
    ] = False,
    issuer: Annotated[
        str,
        typer.Option(
            "--issuer",
            help="OpenID Connect issuer URL, exactly as in the iss claim of its tokens.",
            metavar="URL",
        ),
    ] = "",
    audience: Annotated[
        str, typer.Option("--audience", help="Required audience (aud claim) of the tokens.", metavar="AUDIENCE")
    ] = "",
    keys: Annotated[
        Path | None,
        typer.Option(
            "--keys",
            help="Issuer's public keys as a JWK Set, for nodes that cannot reach the issuer. By default, nodes fetch them.",
            metavar="FILE.json",
        ),
    ] = None,
    ca: Annotated[
        Path | None,
        typer.Option(
            "--ca",
            help="CA certificate of the issuer, if it uses a private CA. To pass the cluster's CA, use: moot"
            " --ca FILE authority add.",
            metavar="FILE.pem",
        ),
    ] = None,
    spaces: Annotated[
        list[str] | None,
        typer.Option(
            "--spaces",
            help="Comma-separated spaces that these users can access. Default: all.",
            metavar="SPACES",
        ),
    ] = None,
    client_id: Annotated[
        str,
        typer.Option(
            "--client-id",
            help="OAuth client ID at the issuer, which enables login from pages that the cluster serves.",
            metavar="ID",
        ),
    ] = "",
    reach: Annotated[
        list[str] | None,
        typer.Option(
            "--pages-reach",
            help="Additional origins that these pages may connect to, such as https://api.login.example.",
            metavar="ORIGINS",
        ),
    ] = None,
    email_if: Annotated[
        list[str] | None,
        typer.Option("--email-if", help="Pass a user's email to documents if all these claims confirm it.", metavar="CLAIMS"),
    ] = None,
    groups_claim: Annotated[
        str, typer.Option("--groups-claim", help="Claim that lists a user's groups: a name or JSON Pointer.", metavar="CLAIM")
    ] = "",
    groups: Annotated[
        list[str] | None,
        typer.Option("--groups", help="Groups to pass to documents, such as 'leads,desk-*'.", metavar="PATTERNS"),
    ] = None,
    reason: Reason = "",
) -> None:
    """Add an authority (identity provider) to a secure cluster. A user is identified by name and authority, as in alice@staff.

    The authority's users can access documents, subject to each document's policies. Anything else requires a role: see `moot
    access grant`.

    With --issuer, users log in at an OpenID Connect provider such as Firebase, Auth0, Keycloak or Supabase, and present its
    tokens. A user's name is their ID at the provider. To change the authority's other options later, run the command again with
    the same NAME and --issuer.

    With --client-id, pages that the cluster serves can call client.login(). Register https://NODE/-/login as a redirect URI at
    the issuer.

    With --email-if or --groups, documents learn those claims when a user calls identify(). By default, they learn none.

    With --anonymous, a caller without a token acts as anyone@NAME. Use this for public pages and unsigned webhooks.

    Exit codes: 0 added, or already present. 2 invalid usage or file. 3 no node is reachable. 4 rejected.

    Example: moot authority add staff --cluster; moot authority add acme --issuer https://login.example/ --audience chat
    """
    signers = (by_cluster, anonymous, bool(issuer)).count(True)
    if signers != 1:
        raise WrongUsage(
            "one of --cluster, --issuer or --anonymous is required"
            if not signers
            else "--cluster, --issuer and --anonymous are mutually exclusive",
            state="nothing was sent",
            next_step=f"for cluster-signed tokens: moot authority add {name} --cluster; for a provider: --issuer URL"
            " --audience AUDIENCE; for no tokens: --anonymous --spaces SPACES",
        )

    if bool(issuer) != bool(audience) or (not issuer and (keys or ca or client_id or reach)) or (by_cluster and spaces):
        raise WrongUsage(
            "--issuer and --audience must be used together, and --keys, --ca, --spaces, --client-id and --pages-reach"
            " require them",
            state="nothing was sent",
            next_step=f"moot authority add {name} --issuer URL --audience AUDIENCE",
        )
    if bool(groups) != bool(groups_claim) or (not issuer and (email_if or groups)):
        raise WrongUsage("--groups and --groups-claim require each other, and claims need --issuer", state="nothing was sent")

    named = [checked_space(space) for each in spaces or () for space in each.split(",")]
    request: dict[str, Any] = {"name": name, "reason": reason, "spaces": named, "anonymous": anonymous}
    if issuer:
        request |= {"issuer": issuer, "audience": audience}
        request |= {"client_id": client_id, "reach": _split(reach)}
        request |= {"email_if": _split(email_if), "groups_claim": groups_claim, "groups": _split(groups)}
        request |= {"keys": _key_set(keys), "ca": certificate_of(ca) if ca is not None else ""}

    answer = cluster.ask("AddAuthority", **request)
    if email_if or groups:
        _check_selected(cluster, name)

    if_json({"authority": name, "changed": answer.changed})
    if not answer.changed:
        say(f"the authority {name} already exists")
    elif issuer:
        say(f"the cluster accepts users of {name} with tokens that {issuer} issues for {audience}")
        say(f"they may use documents of {', '.join(named) or 'all spaces'}")
        if client_id:
            say("next: register /-/login at each address of your pages as a redirect URI at the issuer")
    elif anonymous and named:
        say(f"callers without a token now act as anyone@{name} in pages of {', '.join(named)}")
    elif anonymous:
        say(f"all pages need a token\nnext: moot authority add {name} --anonymous --spaces SPACES opens those of some spaces")
    else:
        say(f"the cluster accepts users of {name}\nnext: moot token create alice@{name} --ttl 1h")

    if audience == EVERY_CLIENT:
        err.print(
            styled("warning:", "yellow")
            + " Keycloak issues tokens for `account` to all clients of the realm, so a user who logs in to any of"
        )
        err.print("them is accepted here. Give your client an audience mapper, and add the authority again with that audience.")


@changing("moot access list")
def remove(
    cluster: Cluster,
    name: Annotated[str, typer.Argument(help="Authority name, as shown by `moot access list`.", metavar="NAME")],
    reason: Reason = "",
) -> None:
    """Remove an authority. The cluster stops accepting its users' tokens and closes their connections.

    The users also lose their roles. Documents still refer to the users by name. The authority's name can therefore never be
    assigned to a different issuer, whose users would inherit that data. If you add the same issuer again, its unexpired tokens
    become valid again.

    Operators who are locked out can regain access on a node's machine with `moot --node-data DIR`.

    Exit codes: 0 removed. 3 no node is reachable. 4 rejected: no such authority.

    Example: moot authority remove acme --reason "their keys were stolen"
    """
    answer = cluster.ask("RemoveAuthority", name=name, reason=reason)
    if_json({"authority": name, "changed": answer.changed})
    say(f"the cluster no longer accepts users of {name}")


def _split(options: list[str] | None) -> list[str]:
    return [item.strip() for each in options or () for item in each.split(",")]


def _check_selected(cluster: Cluster, name: str) -> None:
    """Raise InvalidRequest if the node has ignored the selection of claims, as releases before 0.7 do."""
    if not any(each.name == name and (each.email_if or each.groups) for each in cluster.ask("ListAccess").authorities):
        raise InvalidRequest(f"{name} was added without claims, which require release 0.7: upgrade, and run this command again")


def _key_set(path: Path | None) -> bytes:
    """Read and validate a JWK Set file. Returns empty bytes if there is no path. Raises WrongUsage."""
    if path is None:
        return b""
    from cluster.foundation.security.key_sets import read_key_set

    try:
        keys = utf8_of(Path(os.path.expanduser(path)).read_bytes())
        json_of(keys)  # explains syntax errors
        read_key_set(keys)
    except (OSError, UnicodeDecodeError) as error:
        why = error.strerror if isinstance(error, OSError) else "it is not a text file"
        raise WrongUsage(f"cannot read {path}: {why}", state="nothing was sent") from None
    except InvalidRequest as error:
        raise WrongUsage(f"{path}: {error.message}", state="nothing was sent") from None
    except (ValueError, RecursionError) as error:
        raise WrongUsage(f"{path}: invalid JWK Set: {error}", state="nothing was sent") from None
    return keys
