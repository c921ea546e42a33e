"""The role that each AdminService method requires in a secure cluster.

Operators may call every method. Observers can see the cluster's status, but not the contents of documents. Owners can deploy
the code of their space, and inspect and repair its documents. A method that is not listed requires an operator.

The system document checks the role again for each change, because this gateway may be partitioned and have stale roles.
"""

from __future__ import annotations

import enum
from typing import Any, Final

from cluster.errors import PermissionDenied
from cluster.foundation.access import Access, Role
from cluster.ids import DocumentId, Principal


class Needs(enum.Enum):
    """The role that an admin method requires. Operators may call every method."""

    ANY_ROLE = enum.auto()
    """Observers, and owners of any space, whose CLI commands need to find the right node."""
    OBSERVER = enum.auto()
    OWNER = enum.auto()
    """Owners of all spaces that the request names."""
    ANY_OWNER = enum.auto()
    """Owners of any space. The request does not name the space, so the node checks ownership."""
    OBSERVER_OR_OWNER = enum.auto()
    OPERATOR = enum.auto()


NEEDS: Final = {
    "GetStatus": Needs.ANY_ROLE,
    "ListNodes": Needs.ANY_ROLE,
    "GetCounters": Needs.OBSERVER,
    "GetDiagnostics": Needs.OPERATOR,
    "ExplainNode": Needs.OBSERVER,
    "ChangeStanding": Needs.OPERATOR,
    "SetMaintenance": Needs.OPERATOR,
    "ListShards": Needs.OBSERVER,
    "GetShardConfiguration": Needs.OBSERVER,
    "MoveReplica": Needs.OPERATOR,
    "TransferLeader": Needs.OPERATOR,
    "SplitShard": Needs.OPERATOR,
    "KeepRetiredCopies": Needs.OPERATOR,
    "GiveUpRetiredCopies": Needs.OPERATOR,
    "SurveyReplicas": Needs.OBSERVER,
    "VerifyReplica": Needs.OBSERVER,
    "SaveSafetyCopy": Needs.OPERATOR,
    "BarNodes": Needs.OPERATOR,
    "RecordRecovery": Needs.OPERATOR,
    "InstallCode": Needs.OPERATOR,
    "InstallArchived": Needs.OPERATOR,
    "AppendArchived": Needs.OPERATOR,
    "RecoverShard": Needs.OPERATOR,
    "ListRecoveries": Needs.OBSERVER,
    "ExplainPlacement": Needs.OBSERVER,
    "FreezePlacement": Needs.OPERATOR,
    "FinishUpgrade": Needs.OPERATOR,
    "ReleaseAlarms": Needs.OPERATOR,
    "SetDocumentSpeed": Needs.OPERATOR,
    "Where": Needs.OBSERVER_OR_OWNER,
    "DeploySpace": Needs.OWNER,
    "RollbackSpace": Needs.OWNER,
    "RetryUpgrades": Needs.OWNER,
    "DeleteSpace": Needs.OPERATOR,
    "FundSpace": Needs.OPERATOR,
    "GetUsage": Needs.OWNER,  # the response names documents and users
    "ConfigureSpace": Needs.OWNER,
    "GetSpaceSettings": Needs.OBSERVER_OR_OWNER,
    "ListSpaces": Needs.OBSERVER,
    "GetSpace": Needs.OBSERVER_OR_OWNER,
    "GetBundle": Needs.ANY_OWNER,
    "ListSpaceErrors": Needs.OWNER,  # an error message may quote a document
    "ReadHistory": Needs.OWNER,
    "InspectDocument": Needs.OWNER,
    "RepairDocument": Needs.OWNER,
    "ThawDocument": Needs.OWNER,
    "ExportDocuments": Needs.OWNER,
    "ExportFile": Needs.OWNER,
    "ImportDocuments": Needs.OWNER,
    "ImportFile": Needs.OWNER,
    "ForkDocument": Needs.OWNER,
    "RestoreDocument": Needs.OWNER,
    "EraseDocument": Needs.OWNER,
    "ListHalted": Needs.OBSERVER,
    "ListDivergences": Needs.OBSERVER,
    "PoisonCommand": Needs.OPERATOR,
    "Checkpoint": Needs.OPERATOR,
    "CauseFault": Needs.OPERATOR,
    "CreateToken": Needs.OPERATOR,
    "RevokeTokens": Needs.OPERATOR,
    "AddAuthority": Needs.OPERATOR,
    "RemoveAuthority": Needs.OPERATOR,
    "GrantRole": Needs.OPERATOR,
    "RevokeRole": Needs.OPERATOR,
    "ListAccess": Needs.OBSERVER,
    "CreateInvitation": Needs.OPERATOR,
    "RotateSecrets": Needs.OPERATOR,
    "DistrustNode": Needs.OPERATOR,
}


def check_role(access: Access, caller: str, method: str, request: dict[str, Any]) -> None:
    """Raise PermissionDenied unless the caller may make this call.

    `request` is a dictionary, as in `cluster.router.grpc.admin`.
    """
    who = Principal.parse(caller)
    if access.allows(who, Role.OPERATOR):
        return
    needs = NEEDS.get(method, Needs.OPERATOR)
    missing = "operator"
    if needs in (Needs.ANY_ROLE, Needs.OBSERVER, Needs.OBSERVER_OR_OWNER):
        missing = "observer"
        if access.allows(who, Role.OBSERVER):
            return
    if needs in (Needs.ANY_ROLE, Needs.ANY_OWNER):
        missing = "observer" if needs is Needs.ANY_ROLE else "owner:SPACE"
        if any(each.principal == caller and each.role is Role.OWNER for each in access.grants):
            return
    if needs in (Needs.OWNER, Needs.OBSERVER_OR_OWNER):
        spaces = _spaces_of(request)
        foreign = [space for space in spaces if not access.allows(who, Role.OWNER, space)]
        if spaces and not foreign:
            return
        missing = f"owner:{foreign[0]}" if foreign else "operator"
    raise PermissionDenied(
        f"{caller} needs the role {missing} for {method}; an operator can grant it: moot access grant {caller} {missing}",
        role=missing,
    )


def _spaces_of(request: dict[str, Any]) -> list[str]:
    """The spaces whose documents or code a request accesses. Raises InvalidName."""
    named = [request.get("space") or ""]
    if request.get("document"):
        named.append(request["document"]["space"])
    if request.get("source"):
        named.append(DocumentId.parse(request["source"]).space)
    return [space for space in named if space]
