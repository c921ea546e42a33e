"""Tests that source replaces its stored code of an earlier format, and needs consent for what that newly exposes."""

import pytest

from cluster.documents.deploy.bundle import FORMAT, Bundle, code_hash
from cluster.documents.deploy.checks.wider_access import authors_stamp
from cluster.documents.stored_formats.stamp import Stamp
from cluster.errors import ConsentRequired
from tests.node.admin.simulated_service import Admin
from tests.stored_bundles import stored

PLAIN = "from cluster import Document, anyone\n\nclass Cart(Document):\n    gate = anyone\n"
ADOPTING = """from cluster import Command, Document, Principal, anyone, on, read

class Cart(Document, guests=True):
    @read.gate
    def admits(self, who: Principal) -> bool:
        return who.agent != "eve"

    @on.adopt
    def carry_over(self, ctx: Command, guest: Principal) -> None:
        pass
"""
OPEN = ADOPTING.replace("    @read.gate\n", "    gate = anyone\n    @read.policy\n")
FILTERED = [".well-known/a", "build/a.js", "lib/dist/a.js", "lib/dist/tests/a.js", "tests/a.js", "tests/b.js"]


def cart(source=PLAIN, static=()):
    files = {"cart/__init__.py": source.encode()} | {f"cart/static/{path}": b"" for path in static}
    return Bundle("cart", tuple(sorted(files.items())))


async def deploy(admin, bundle, **fields):
    return await admin.call("DeploySpace", space="cart", bundle=bundle.encode(), as_stored=bundle.semantics < FORMAT, **fields)


async def check_consent(admin, bundle, places):
    """Check that a deployment is refused for exactly these places, and succeeds with consent."""
    with pytest.raises(ConsentRequired):
        await deploy(admin, bundle, force=True)
    plan = (await deploy(admin, bundle, check_only=True))["plan"]
    assert [each["text"].partition(": access: ")[0] for each in plan["effects"]] == places
    assert (await deploy(admin, bundle, consent=plan["digest"]))["changed"]


@pytest.mark.parametrize(("format", "pinned"), [(1, False), (3, True), (6, False), (7, True)])
async def test_unchanged_source_replaces_its_stored_code_with_the_same_version(format, pinned):
    admin = Admin()
    before = await deploy(admin, stored(cart(), format, pinned=pinned))
    after = await deploy(admin, cart())
    assert (after["changed"], after["warnings"], after["space"]["version"]) == (True, [], before["space"]["version"])
    assert after["space"]["code_hash"] == code_hash(cart().encode())
    assert not (await deploy(admin, cart()))["changed"]


@pytest.mark.parametrize("is_restamped", [False, True])
@pytest.mark.parametrize(
    ("format", "pinned", "served", "gained"),
    [
        (4, True, [], [".well-known", "build", "lib/dist", "tests"]),
        (6, False, ["lib/dist/old.js"], ["build", "lib/dist/tests", "tests"]),
    ],
)
async def test_static_files_that_were_left_out_need_consent(format, pinned, served, gained, is_restamped):
    admin = Admin()
    old = stored(cart(static=served), format, pinned=pinned)
    await deploy(admin, old)
    if is_restamped:
        await deploy(admin, old.restamped())
    await check_consent(admin, cart(static=[*FILTERED, "new.js"]), [f"static/{path}" for path in gained])


@pytest.mark.parametrize(("format", "pinned"), [(4, True), (6, False)])
async def test_an_adoption_that_passes_the_gate_as_the_guest_needs_consent(format, pinned):
    admin = Admin()
    await deploy(admin, stored(cart(ADOPTING), format, pinned=pinned))
    await check_consent(admin, cart(ADOPTING), ["cart/__init__.py:9"])


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (stored(cart(), 5), cart(static=FILTERED)),
        (cart(), cart(static=FILTERED)),
        (stored(cart(ADOPTING), 5, pinned=False), cart(ADOPTING)),
        (stored(cart(OPEN), 4), cart(OPEN)),
    ],
    ids=["whole site", "current code", "same adoption", "open gate"],
)
async def test_what_the_earlier_rules_allowed_too_needs_no_consent(before, after):
    admin = Admin()
    await deploy(admin, before)
    assert (await deploy(admin, after))["warnings"] == []


def test_the_authors_stamp_outlasts_a_restamp_and_a_rollback_to_it_but_not_other_files():
    bundles = {"old": stored(cart(), 4), "restamped": cart(), "next": cart(static=["a.js"])}

    def stamp(*timeline):
        return authors_stamp(timeline, {name: bundle.encode() for name, bundle in bundles.items()}.get)

    assert stamp("old") == stamp("old", "restamped", "next", "restamped") == Stamp(4, True)
    assert stamp("old", "next") == stamp("old", "restamped", "next") == Stamp(FORMAT, True)
    assert stamp("lost", "restamped") == Stamp(1, False)
