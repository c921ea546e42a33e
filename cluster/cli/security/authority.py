"""`moot authority`: manages the identity providers that a secure cluster trusts."""

from __future__ import annotations

import os
import shlex
from pathlib import Path
from typing import Annotated, Any, TypeVar

import typer

from cluster.cli.cluster_calls import Cluster, ask_first, run
from cluster.cli.consent import Consent, Digest, ask_with_consent
from cluster.cli.output import Reason, changing, if_json, say, suggest
from cluster.cli.space.commands import checked_space
from cluster.client.credentials import certificate_of
from cluster.errors import InvalidRequest
from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.suggestions import moot
from cluster.foundation.text_files import json_of, utf8_of

_Value = TypeVar("_Value")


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
    issuers: Annotated[
        list[str] | None,
        typer.Option(
            "--issuer",
            help="OpenID Connect issuer URL, exactly as in the iss claim of its tokens. Not repeatable.",
            metavar="URL",
        ),
    ] = None,
    audiences: Annotated[
        list[str] | None,
        typer.Option("--audience", help="Accepted audience (aud claim) of the tokens. Repeat for several.", metavar="AUDIENCE"),
    ] = None,
    previous_issuers: Annotated[
        list[str] | None,
        typer.Option(
            "--moved-from",
            help="Previous --issuer, if the provider has a new URL and the same users. Not repeatable.",
            metavar="URL",
        ),
    ] = None,
    key_files: Annotated[
        list[Path] | None,
        typer.Option(
            "--keys",
            help="Issuer's public keys as a JWK Set, for nodes that cannot reach the issuer. By default, nodes fetch them."
            " Not repeatable.",
            metavar="FILE.json",
        ),
    ] = None,
    ca: Annotated[
        list[Path] | None,
        typer.Option(
            "--ca",
            help="CA certificate of the issuer, if it uses a private CA. To pass the cluster's CA, use: moot"
            " --ca FILE authority add. Not repeatable.",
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
    client_ids: Annotated[
        list[str] | None,
        typer.Option(
            "--client-id",
            help="OAuth client ID at the issuer, which enables login from pages that the cluster serves. Not repeatable.",
            metavar="ID",
        ),
    ] = None,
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
    groups_claims: Annotated[
        list[str] | None,
        typer.Option(
            "--groups-claim", help="Claim that lists a user's groups: a name or JSON Pointer. Not repeatable.", metavar="CLAIM"
        ),
    ] = None,
    group_lists: Annotated[
        list[str] | None,
        typer.Option("--groups", help="Groups to pass to documents, such as 'leads,desk-*'.", metavar="PATTERNS"),
    ] = None,
    single_groups: Annotated[
        list[str] | None,
        typer.Option("--group", help="Like --groups, but one pattern, which may contain commas.", metavar="PATTERN"),
    ] = None,
    reason: Reason = "",
    force: Annotated[
        bool, typer.Option("--force", help="Lift the restrictions that the command omits, or revive a removed authority.")
    ] = False,
    digest: Digest = "",
) -> None:
    """Add an authority (identity provider) to a secure cluster. A user is identified by name and authority, as in alice@staff.

    The authority's users can access documents, subject to each document's policies. Anything else requires a role: see `moot
    access grant`.

    With --issuer, users log in at an OpenID Connect provider such as Firebase, Auth0, Keycloak or Supabase, and present its
    tokens. A user's name is their ID at the provider. To change the authority later, run the command again with all the options
    that it should have. The command prints the values that this removes. If that lifts a restriction, such as --spaces, it asks
    for confirmation. Without a terminal, that requires --force.

    With --client-id, pages that the cluster serves can call client.login(). Register https://NODE/-/login as a redirect URI at
    the issuer.

    With --email-if or --groups, documents learn those claims when a user calls identify(). By default, they learn none.

    With --anonymous, a caller without a token acts as anyone@NAME. Use this for public pages and unsigned webhooks.

    Exit codes: 0 added, or already present. 2 invalid usage or file. 3 no node is reachable. 4 rejected. 5 outcome unknown, or
    changed but not yet archived: retry.

    Example: moot authority add staff --cluster; moot authority add acme --issuer https://login.example/ --audience chat
    """
    issuer = _single("--issuer", issuers) or ""
    moved_from = _single("--moved-from", previous_issuers)
    keys = _single("--keys", key_files)
    ca_file = _single("--ca", ca)
    client_id = _single("--client-id", client_ids) or ""
    groups_claim = _single("--groups-claim", groups_claims) or ""
    audiences = list(dict.fromkeys(filter(None, audiences or ())))
    _check_split_names(group_lists or [])
    groups = [*_split(group_lists), *(single_groups or ())]

    signers = (by_cluster, anonymous, bool(issuer)).count(True)
    if signers != 1:
        raise WrongUsage(
            "one of --cluster, --issuer or --anonymous is required"
            if not signers
            else "--cluster, --issuer and --anonymous are mutually exclusive",
            state="nothing was sent",
            next_step=f"for cluster-signed tokens: {moot('authority add', name, cluster=True)}; for a provider: --issuer URL"
            " --audience AUDIENCE; for no tokens: --anonymous --spaces SPACES",
        )

    needs_issuer = keys or ca_file or client_id or reach or moved_from
    if bool(issuer) != bool(audiences) or (not issuer and needs_issuer) or (by_cluster and spaces):
        raise WrongUsage(
            "--issuer and --audience must be used together, and --keys, --ca, --spaces, --client-id, --pages-reach and"
            " --moved-from require them",
            state="nothing was sent",
            next_step=moot("authority add", name, issuer="URL", audience="AUDIENCE"),
        )
    if bool(groups) != bool(groups_claim) or (not issuer and (email_if or groups)):
        raise WrongUsage("--groups and --groups-claim require each other, and claims need --issuer", state="nothing was sent")

    named = [checked_space(space) for each in spaces or () for space in each.split(",")]
    request: dict[str, Any] = {"name": name, "reason": reason, "spaces": named, "anonymous": anonymous}
    if issuer:
        request |= {
            "issuer": issuer,
            "moved_from": moved_from or "",
            "audience": audiences[0],
            "other_audiences": audiences[1:],
        }
        request |= {"client_id": client_id, "reach": _split(reach)}
        request |= {"email_if": _split(email_if), "groups_claim": groups_claim, "groups": groups}
        request |= {"keys": _key_set(keys), "ca": certificate_of(ca_file) if ca_file is not None else ""}

    answer = ask_with_consent(cluster, "AddAuthority", Consent("Continue?", digest, force=force), **request)

    removed = [{"option": _option_of(each.name, each.value), "value": each.value} for each in answer.removed]
    result = {"authority": name, "changed": answer.changed}
    if removed:
        result["removed"] = removed
    if_json(result)

    for each in removed:
        say(f"removed: {shlex.join(filter(None, each.values()))}", "yellow")
    if not answer.changed:
        say(f"the authority {name} already exists")
    elif issuer:
        say(f"the cluster accepts users of {name} with tokens that {issuer} issues for {' or '.join(audiences)}")
        say(f"they may use documents of {', '.join(named) or 'all spaces'}")
        if client_id:
            say("next: register /-/login at each address of your pages as a redirect URI at the issuer")
    elif anonymous and named:
        say(f"callers without a token now act as anyone@{name} in pages of {', '.join(named)}")
    elif anonymous:
        say("all pages need a token")
        suggest(f"next: to open those of some spaces: {moot('authority add', name, anonymous=True, spaces='SPACES')}")
    else:
        say(f"the cluster accepts users of {name}")
        suggest(f"next: {moot('token create', f'alice@{name}', ttl='1h')}")


@changing("moot access list")
def remove(
    cluster: Cluster,
    name: Annotated[str, typer.Argument(help="Authority name, as shown by `moot access list`.", metavar="NAME")],
    reason: Reason = "",
) -> None:
    """Remove an authority. The cluster stops accepting its users' tokens and closes their connections.

    The users also lose their roles. Documents still refer to the users by name. The authority's name can therefore never be
    assigned to a different issuer, whose users would inherit that data. Adding the same issuer again needs consent,
    because its unexpired tokens become valid again.

    Operators who are locked out can regain access on a node's machine with `moot --node-data DIR`.

    Exit codes: 0 removed, or already removed. 3 no node is reachable. 4 rejected: no such authority. 5 outcome unknown, or
    removed but not yet archived: retry.

    Example: moot authority remove acme --reason "their keys were stolen"
    """
    answer = run(ask_first(cluster.routes, "RemoveAuthority", name=name, reason=reason))
    if_json({"authority": name, "changed": answer.changed})
    say(f"the cluster no longer accepts users of {name}")


def _single(option: str, values: list[_Value] | None) -> _Value | None:
    """Return an option's value. Raises WrongUsage if it has several."""
    if not values:
        return None
    if len(set(values)) > 1:
        raise WrongUsage(f"an authority has only one {option}", state="nothing was sent")
    return values[-1]


def _option_of(field: str, value: str) -> str:
    """Return the option that sets this value of a request's field."""
    if field == "groups" and "," in value:
        return "--group"
    if field == "reach":
        return "--pages-reach"
    return "--" + field.replace("_", "-")


def _check_split_names(group_lists: list[str]) -> None:
    """Raise WrongUsage for a list that looks like one LDAP distinguished name."""
    for text in group_lists:
        if sum("=" in part for part in text.split(",")) > 1:
            raise WrongUsage(
                f"--groups would split {text} at its commas",
                state="nothing was sent",
                next_step=f"if that is one name, use --group {shlex.quote(text)}; otherwise repeat --group for each name",
            )


def _split(options: list[str] | None) -> list[str]:
    return [item.strip() for each in options or () for item in each.split(",")]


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
