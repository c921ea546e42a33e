"""Extracts the email address and groups that an operator has selected from the claims of a verified token.

Invariants: an address passes only if the issuer has verified it, and a list of groups is complete or an error.
"""

from __future__ import annotations

import fnmatch
import re
from collections.abc import Mapping
from typing import Final

from cluster.errors import InvalidRequest, TooLarge
from cluster.foundation.access import ClaimSelection
from cluster.foundation.session.claims import normalize_email

_VERDICTS: Final = ("email_verified", "xms_edov")
"""The boolean claims in which issuers state whether they have verified the address. Some send them as strings."""


def select_email(claims: Mapping[str, object], selection: ClaimSelection) -> str:
    """Return the verified address, or an empty string."""
    email = claims.get("email")
    if not selection.email_if or not isinstance(email, str):
        return ""
    if any(name in claims and str(claims[name]).lower() not in ("true", "1") for name in _VERDICTS):
        return ""
    if not all(_is_affirmative(_find(claims, _path_of(name))) for name in selection.email_if):
        return ""
    return normalize_email(email)


def select_groups(claims: Mapping[str, object], selection: ClaimSelection) -> list[str]:
    """Return all of the user's groups that match a pattern. Raises TooLarge or InvalidRequest if they are unknown."""
    if not selection.groups:
        return []
    path = _path_of(selection.groups_claim)
    if _is_withheld(claims, path[0]):
        raise TooLarge(
            f"the issuer left the claim {selection.groups_claim!r} out of this token, as it does for users with many groups: "
            "configure it to send only the groups of this application",
            limit="issuer_groups_max",
        )

    groups = _find(claims, path)
    if groups is None:
        groups = []
    elif isinstance(groups, str):
        groups = [groups]
    elif isinstance(groups, dict) and all(map(_is_organizations, groups.values())):
        groups = list(groups)
    if not isinstance(groups, list) or not all(isinstance(each, str) for each in groups):
        raise InvalidRequest(f"the claim {selection.groups_claim!r} of this token must be a string or a list of strings")

    wanted = re.compile("|".join(map(fnmatch.translate, selection.groups)))
    return [each for each in groups if wanted.match(each)]


def _is_organizations(value: object) -> bool:
    """Whether a value is what Zitadel maps a role to: the domains, by ID, of the organizations in which the user has it."""
    return isinstance(value, dict) and bool(value) and all(isinstance(each, str) for each in value.values())


def _is_affirmative(value: object) -> bool:
    return value is True or (isinstance(value, str) and value.strip().lower() not in ("", "false", "0"))


def _is_withheld(claims: Mapping[str, object], name: str) -> bool:
    """Whether the token refers to another source for a claim: a distributed claim, or one of Entra's other overage markers."""
    is_distributed = _find(claims, ["_claim_names", name]) is not None or f"{name}:src1" in claims
    return is_distributed or (name == "groups" and _is_affirmative(claims.get("hasgroups")))


def _path_of(name: str) -> list[str]:
    """Split a JSON Pointer into member names. Any other name is literal, because it may be a URL."""
    if not name.startswith("/"):
        return [name]
    return [step.replace("~1", "/").replace("~0", "~") for step in name.split("/")[1:]]


def _find(value: object, path: list[str]) -> object:
    for step in path:
        if isinstance(value, list):
            value = {str(index): each for index, each in enumerate(value)}
        if not isinstance(value, dict):
            return None
        value = value.get(step)
    return value
