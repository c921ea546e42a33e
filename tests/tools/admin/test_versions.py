"""Tests that renamed fields are followed through the deployed versions of a space's code."""

from cluster.documents.deploy.bundle import code_hash, from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.tools.admin.versions import Versions
from cluster.v1.admin_pb2 import GetBundleResponse, GetSpaceResponse


def bundle_of(version, declaration):
    head = f"from moot import Document, anyone, field\nclass Board(Document, version={version}):\n    gate = anyone\n"
    return from_source(f"{head}    {declaration}\n").encode()


async def test_renames_lead_through_deployed_code_to_upcoming_code():
    deployed = [bundle_of(1, "a: int = field.public(0)"), bundle_of(2, "b: int = field.public(0, was='a')")]
    bundles = {code_hash(bundle): bundle for bundle in deployed}
    upcoming = BundleLoader().load(bundle_of(3, "c: int = field.public(0, was='b')"))

    async def admin(method, code_hash):
        return GetBundleResponse(bundle=bundles[code_hash])

    shown = GetSpaceResponse(timeline=[{"code_hash": code, "plan": {"percent": 100}} for code in bundles])
    versions = Versions(admin, shown, upcoming)
    ends = [code_hash(deployed[0]), upcoming.code_hash]
    await versions.fetch(ends)
    assert versions.renames(*ends) == {"": {"c": "a"}}
