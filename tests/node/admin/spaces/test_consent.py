"""Tests that a node refuses a deployment that widens access or causes wrong results, unless the request consents."""

import pytest

from cluster.documents.deploy import bundle
from cluster.errors import ConsentRequired
from tests.node.admin.simulated_service import Admin

SOURCE = """
from moot import Document, Principal, Record, anyone, field, link, read

class Card(Record):
    name: str

class Profile(Document, space="profiles", version=1):
    gate = anyone
    phone: str = field.private("")
    цена: int = field.public(0)

    @read.policy(shared_with="rooms")
    def is_friend(self, who: Principal) -> bool:
        return False

    @read.export
    def card(self) -> Card:
        return Card("")

class Room(Document, space="rooms"):
    gate = anyone
    host = link(Profile.card, key=lambda self: "ann")
"""
SPACES = {"Profile": "profiles", "Room": "rooms"}


async def deploy(admin, cls, old="", new="", **fields):
    assert old in SOURCE
    source = SOURCE.replace(old, new).replace("version=1", "version=2" if old else "version=1")
    code = bundle.from_source(source, entry=f"document:{cls}").encode()
    return await admin.call("DeploySpace", space=SPACES[cls], bundle=code, **fields)


@pytest.fixture
async def admin():
    made = Admin()
    await deploy(made, "Room")  # before its source
    await deploy(made, "Profile")
    return made


@pytest.mark.parametrize(
    ("cls", "old", "new", "effect"),
    [
        ("Profile", "field.private", "field.public", "audience: the audience of phone grows"),
        ("Profile", '(shared_with="rooms")', "", "policy-of: is_friend is no longer shared with rooms"),
        (
            "Profile",
            "    цена",
            "    скидка: int = field.public(0)\n    цена",
            "ProfilesView.x would mean скидка instead of цена",
        ),
        ("Profile", "card", "badge", "broken-link: the code of another space uses card"),
        ("Profile", "name: str", "name: int", "broken-link: the code of another space uses card"),
        ("Room", "card", "badge", "broken-link: host would get no value"),
    ],
)
async def test_an_effect_is_refused_until_the_request_consents(admin, cls, old, new, effect):
    deployed = admin.core.metadata.space(SPACES[cls])
    with pytest.raises(ConsentRequired) as raised:
        await deploy(admin, cls, old, new, drop_fields=True)
    _, found = raised.value.message.splitlines()
    assert effect in found
    assert admin.core.metadata.space(SPACES[cls]) == deployed

    assert (await deploy(admin, cls, old, new, consent=raised.value.details["digest"]))["changed"]


async def test_a_compatible_export_and_spaces_that_change_together_need_no_consent(admin):
    await deploy(admin, "Profile", "name: str", "name: str\n    age: int = 0", check_only=True)
    for cls in SPACES:
        assert (await deploy(admin, cls, "card", "badge", deployed_with=list(SPACES.values())))["changed"]


async def test_a_link_that_is_already_broken_needs_no_further_consent(admin):
    await deploy(admin, "Profile", "card", "badge", force=True)
    assert (await deploy(admin, "Room", "class Room", "# edited\nclass Room"))["changed"]


async def test_a_first_deployment_needs_consent_for_a_link_that_its_source_does_not_provide():
    admin = Admin()
    await deploy(admin, "Profile")
    with pytest.raises(ConsentRequired, match=r"broken-link: host would get no value.*deploy profiles first"):
        await deploy(admin, "Room", "card", "badge")


ROAD = '    road: str = field.public("")\n'
SWAPPED = '    road: str = field.public("", was="town")\n    town: str = field.public("", was="road")\n'


async def deploy_fields(admin, version, fields, **options):
    source = f"from moot import Document, anyone, field\nclass Bank(Document, version={version}):\n    gate = anyone\n{fields}"
    return await admin.call("DeploySpace", space="banks", bundle=bundle.from_source(source).encode(), **options)


async def test_what_old_stubs_would_misread_needs_consent_in_both_directions():
    admin = Admin()
    await deploy_fields(admin, 1, ROAD + ROAD.replace("road", "town"))
    effect = "\nbanks: grpc-stubs: with existing stubs, BanksView.road would mean town instead of road;"

    checked = await deploy_fields(admin, 2, SWAPPED, check_only=True)
    with pytest.raises(ConsentRequired, match=effect):
        await deploy_fields(admin, 2, SWAPPED)
    await deploy_fields(admin, 2, SWAPPED, consent=checked["plan"]["digest"])

    with pytest.raises(ConsentRequired, match=effect) as raised:
        await admin.call("RollbackSpace", space="banks")
    await admin.call("RollbackSpace", space="banks", consent=raised.value.details["digest"])


async def test_a_rename_and_its_rollback_need_no_consent():
    admin = Admin()
    await deploy_fields(admin, 1, ROAD)
    await deploy_fields(admin, 2, '    street: str = field.public("", was="road")\n')
    await admin.call("RollbackSpace", space="banks")


async def test_the_stubs_of_all_code_in_a_rollout_count():
    admin = Admin()
    await deploy_fields(admin, 1, "    a2884: int = field.public(0)\n")
    await deploy_fields(admin, 2, ROAD, plan={"percent": 5}, drop_fields=True)
    with pytest.raises(ConsentRequired, match="a2884 would mean a12051 instead of a2884"):
        await deploy_fields(admin, 3, f"{ROAD}    a12051: int = field.public(0)\n", drop_fields=True)
