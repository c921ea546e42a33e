"""Clearer wording for error messages that cannot be changed where they are raised.

The messages of the system document and of `BadRequest` are part of replicated answers, so every release must produce the same
bytes (`tests/upgrade/replayed_strings.txt`). `str(error)` keeps the replicated text, and `error.message` has the wording here.
"""

from __future__ import annotations

import re
from functools import cache
from typing import Final

REWORDED: Final = {
    "AskClosed": {
        "no ask {} of this document waits for an answer of {}": "this document has no open ask {} addressed to {}",
    },
    "BadRequest": {
        "a form has at most {} fields": "a form must have at most {} fields",
        "the body is no form: {}": "the body is not a form: {}",
        "the body is no form with files: {}": "the body is not a multipart form: {}",
        "the body is no JSON {}": "the body is not a JSON {}",
        "the body does not fit {}": "the body does not match {}",
        "{} is no whole number": "{} is not an integer",
        "a % of the form is followed by something else than two hexadecimal digits": "the form has an invalid percent-encoding",
        "a media type is like image/png, in lower case, of at most {} characters": (
            "a file in a form must have a media type such as image/png, of at most {} characters"
        ),
        "a form with files begins with its boundary": "a multipart form must begin with its boundary",
        "a form has at most {} parts, and ends with its boundary": (
            "a multipart form must have at most {} parts and end with its boundary"
        ),
    },
    "IdentityFenced": {
        "this data directory is node {} of the cluster: start it under that name, or with an empty directory": (
            "this data directory belongs to node {}: start the node under that name, or use another directory"
        ),
        "another data directory is node {} of the cluster: an empty disk is a new node; start it under a new name, and "
        "take the old one away with `moot node decommission {}`": (
            "node {} is registered with a different data directory; start this node under a new name, and remove the old node"
            " with `moot node decommission {}`"
        ),
        "another key is that of node {}: its folder `secrets` was lost or replaced; start it as a new node, under a new name": (
            "node {} is registered with a different key, so its `secrets` directory was lost or replaced; start it as a new "
            "node, under a new name"
        ),
    },
    "InvalidBundle": {
        "a bundle has 1 to {} bytes, not {}": "a bundle must have 1 to {} bytes, not {}",
        "some parts of the code are not here; deploy it again": "some chunks of the bundle are missing; deploy it again",
        "version: the code is version {}, and space {} had version {} already; write {}": (
            "version: the code declares version {}, but space {} has already had version {}; write {}"
        ),
    },
    "InvalidPayload": {
        "a request has no {}": "unknown field {} in the HTTP request",
        "a key of an issuer has at most {} bytes": "an issuer's key must be at most {} bytes",
        "replicas are sorted, each with an id and a node of its own": "replicas must be sorted, with distinct ids and nodes",
        "a part has 1 to {} bytes, not {}": "a chunk of a bundle must have 1 to {} bytes, not {}",
        "the part is not base64": "a chunk of the bundle is not valid base64",
        "that is not a shard map: {}": "invalid shard map: {}",
        "a node that joins says which data directory it has": "a joining node must identify its data directory",
        "first nodes have different names": "the initial nodes must have distinct names",
        "nobody acts for users of {}, because they may run the cluster": (
            "the users of {} cannot have a delegate, because they may administer the cluster"
        ),
        "the authority {} is the cluster's own": "the authority {} is reserved for the cluster",
        "the authority {} is the cluster's own: it has all roles": (
            "the authority {} is reserved for the cluster and has all roles"
        ),
        "an owner owns a space; other roles have none": "the owner role requires a space, and other roles do not accept one",
        "a delegate acts for the users of an authority; other roles have none": (
            "the delegate role requires an authority, and other roles do not accept one"
        ),
        "{} is no origin: write it like https://api.login.example, without a path": (
            "{} is not a valid origin; use the form https://api.login.example, without a path"
        ),
        "a shard does not go on from a node that is lost": "a shard cannot be recovered from a lost node",
        "no document takes the method {}": "documents do not support the HTTP method {}",
        "documents see no header {}": "the header {} is not passed to documents",
    },
    "InvalidRequest": {
        "this cluster has no authority {}: moot access list": "this cluster has no authority {}; see `moot access list`",
        "at most {} steps can be paid for a space": "the total paid into a space's balance cannot exceed {} steps",
        "the last node of a cluster stays": "the last node of a cluster cannot be removed",
        "a cluster has at most {} nodes, the removed ones included": (
            "a cluster can register at most {} nodes, including removed ones"
        ),
        "a cluster has at most {} {}": "the cluster has reached its limit of {} {}",
        "node {} is decommissioned first: moot node decommission {}": (
            "node {} must be decommissioned first: moot node decommission {}"
        ),
        "a node with stolen secrets has let this one in; ask another one": (
            "this node was admitted by a node whose secrets are compromised; join through another node"
        ),
        "nobody vouches for {}: moot authority add NAME --cluster": (
            "no authority can authenticate {}; add one with `moot authority add NAME --cluster`"
        ),
        "nobody vouches for {}, so there are no such tokens: moot access list": (
            "no authority issues tokens for {}; see `moot access list`"
        ),
        "whoever has no token is {}, and gets no role": (
            "{} stands for all unauthenticated clients and cannot be granted a role"
        ),
        "all who have no token are {} already": "unauthenticated clients are already mapped to {}",
        "these tokens are those of the authority {} already": "the authority {} already accepts these tokens",
        "the tokens of {} are signed by {}, and a name never goes to another issuer: choose a new one": (
            "the tokens of {} are signed by {}, and an authority's name cannot be reassigned to another issuer; choose a new "
            "name, or pass --moved-from if a provider has only changed its URL"
        ),
        "the secrets were replaced by somebody else at the same moment; look: moot access changes": (
            "another operator replaced the secrets concurrently; see `moot access changes`"
        ),
        "somebody else deployed to this space meanwhile; deploy again": (
            "another deployment changed this space concurrently; retry"
        ),
        "no shard of this map can have been divided like {}": "the split {} does not match any shard of the shard map",
        "nothing is held: this cluster was not restored from an archive": (
            "no alarms are held, because this cluster was not restored from an archive"
        ),
    },
    "InvalidSetting": {
        "a space has no setting {}; there are {}": "a space has no setting {}; the settings are {}",
        "{} = {} is not legal: {}": "{} = {} is not valid; allowed values: {}",
    },
    "InvalidSplit": {
        "a cluster has at most {} shards": "the cluster has reached its limit of {} shards",
        "the system shard is one document, which can not be divided": "the system shard cannot be split",
        "shard {} owns {} to {}: it can not be divided at {}": "shard {} owns the hashes {} to {}, so it cannot be split at {}",
        "shard {} is being divided at {} already": "shard {} is already being split at {}",
        "no shard is split during a recovery: let moot shards recover finish, or run it again": (
            "shards cannot be split during a recovery; let `moot shards recover` finish, or run it again"
        ),
    },
    "InvitationInvalid": {
        "this invitation was used, has expired, or was never made; ask for a new one: moot node invite": (
            "this invitation is unknown, has expired, or was already used; create a new one with `moot node invite`"
        ),
    },
    "NodeRemoved": {
        "node {} was removed from the cluster for good": "node {} was permanently removed from the cluster",
        "node {} was removed from the cluster for good; start under a name that it never had": (
            "node {} was permanently removed from the cluster; start it under a name that the cluster has never used"
        ),
        "this data directory was node {}, which was removed from the cluster for good; start with an empty data "
        "directory, under a new name": (
            "this data directory belonged to node {}, which was permanently removed from the cluster; start under a new "
            "name in another directory"
        ),
        "node {} was stolen, and is not trusted any more": "node {} was reported as compromised and is no longer trusted",
    },
    "NotArmed": {
        "no ask {} has run out of time": "ask {} is not open, or has not timed out yet",
    },
    "PermissionDenied": {
        "{} may not decide this": "{} is not authorized to make this change",
    },
    "StaleRegistry": {
        "the nodes of the cluster changed meanwhile; look again": "the cluster's membership changed concurrently; retry",
    },
    "UnderMaintenance": {
        "{} is under maintenance, and only one node at a time is": (
            "{} is under maintenance, and only one node can be under maintenance at a time"
        ),
    },
    "UnknownNode": {
        "there is no node {}; there are {}": "unknown node {}; the nodes are {}",
    },
    "ValueError": {
        "a cluster has at most {} spaces": "the cluster has reached its limit of {} spaces",
        "a cluster isolates at most {} commands": "the cluster has reached its limit of {} isolated commands",
        "the map has no shard {}": "the shard map has no shard {}",
        "another deployment has used up parts of the code; deploy it again": (
            "a concurrent deployment consumed chunks of this bundle; deploy it again"
        ),
        "there is no map yet": "the cluster has no shard map yet",
    },
}
"""For each exception class, the replicated templates and their replacements. Placeholders keep their order."""


def reworded(exception: str, message: str) -> str:
    """Return the wording that clients see for a message of the named exception class."""
    for original, replacement in REWORDED.get(exception, {}).items():
        if match := _pattern(original).fullmatch(message):
            return replacement.format(*match.groups())
    return message


@cache
def _pattern(template: str) -> re.Pattern[str]:
    """Placeholders are bounded, because a client can make a message long, and matching must not become quadratic."""
    return re.compile("(.{1,300}?)".join(map(re.escape, template.split("{}"))))


STRANDED: Final = "is suspended, and perhaps other documents"
"""The words by which `moot status` recognizes a node's report of a document that cannot reach the deployed code."""
