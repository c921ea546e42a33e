"""Restores random histories of grants and removals to random times, and then does the same with the restored cluster.

The model is the set of permissions that the running cluster had after each change. A restored cluster must have exactly those
that held without interruption from its target time to the end of the archive. It must also remember every erased key.
"""

import base64
import random
from itertools import product

import pytest

from cluster.foundation.access import Role
from cluster.foundation.session.operations import Kind
from cluster.node.admin.spaces.removals import statuses_in
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.shard.reads.export_pages import Status
from tests.node.core.archiving.store import Store
from tests.node.core.tally import BUNDLE
from tests.node.core.world import tallies
from tests.node.restore.restored import NODE, restored
from tests.seeds import first_seed, named_seeds, share

pytestmark = pytest.mark.slow

SEEDS_IN_CI, SEEDS_IN_FULL = 2, 40
CHANGES = 40
SPACES = ("tally", "shop", "wiki")
USERS = ("ann@staff", "eve@acme", "bob@acme")
ROLES = [(Role.OPERATOR, ""), (Role.OBSERVER, ""), *((Role.OWNER, space) for space in SPACES)]
SITES = ("https://a.example", "https://b.example")
ISSUED_S = 1_600_000_000
"""The users' tokens are older than the cluster."""


def draw_change(source, metadata):
    """Return a channel of the system document, and a request that it may well refuse."""

    def some(*items, least=0):
        return source.sample(items, source.randint(least, len(items)))

    role, owned = source.choice(ROLES)
    grant = {"principal": source.choice(USERS), "role": role, "space": owned}
    held = [{"principal": each.principal, "role": each.role, "space": each.scope} for each in metadata.access.grants]
    audience, *others = some("web", "app", least=1)
    issuer = {"name": "acme", "url": "https://login.example", "audience": audience, "other_audiences": others, "fetched": False}
    issuer |= {"keys": [[key, "ES256", base64.b64encode(key.encode()).decode()] for key in some("k1", "k2", least=1)]}
    issuer |= {"spaces": some(*SPACES), "client_id": "page", "reach": some(*SITES), "email_if": some("verified")}
    issuer |= {"groups_claim": "groups", "groups": some("leads", "desk")}
    space = source.choice(SPACES)
    policy = "; ".join(f"img-src {site}" for site in some(*SITES)) or None
    weighted = [
        (10, "access", {"do": "grant", **grant}),
        (4, "access", {"do": "revoke", **source.choice([grant, *held])}),
        (1, "access", {"do": "revoke_tokens", "principal": grant["principal"]}),
        (2, "access", {"do": "add_authority", "name": "staff"}),
        (4, "access", {"do": "add_issuer", **issuer}),
        (2, "access", {"do": "add_anonymous", "name": "public", "spaces": some(*SPACES)}),
        (1, "access", {"do": "remove_authority", "name": source.choice(["staff", "acme", "public"])}),
        (1, "access", {"do": "restrict_code", "space": space, "wasm_only": source.random() < 0.5}),
        (2, "hosts", {"space": space, "hosts": some("a.example", "b.example")}),
        (3, "configure", {"space": space, "http_origins": some(*SITES), "page_spaces": some(*SPACES), "page_policy": policy}),
        (0.5, "delete_space", {"space": source.choice(SPACES[1:])}),
    ]
    return source.choices(weighted, [weight for weight, *_ in weighted])[0][1:]


def permissions_of(metadata):
    access = metadata.access
    found = {("role", each.principal, str(each)) for each in access.grants if each.principal in USERS}
    found |= {("token", who) for who in USERS if access.revoked_until_s(who) < ISSUED_S}
    found |= {("python", space) for space in SPACES if space not in metadata.wasm_only}
    found |= {("open exports", space) for space in SPACES if space not in access.owners}
    found |= {("host", *each) for each in metadata.hosts}
    for each in access.authorities:
        spaces = each.anonymous if each.anonymous is not None else each.spaces or (*SPACES, "any other")
        found |= {("space", each.name, space) for space in spaces}
        if each.issuer is not None:
            found |= {("login", each.name, *way) for way in product(spaces, each.issuer.audiences, each.issuer.keys)}
    for each in metadata.logins:
        found |= {("reach", each.authority, site) for site in each.reach}
    for each in metadata.claims:
        found |= {("claim", each.authority, claim) for claim in (*each.groups, *each.email_if)}
    for each in metadata.settings:
        sites = [site for site in SITES if site in (each.page_policy or "")]
        found |= {("policy", each.space, site) for site in sites}
        found |= {("pages", each.space, other) for other in (*(each.http_origins or ()), *(each.page_spaces or ()))}
    return found


def lasting(states):
    """Return the permissions that all states have. An authority without a space is gone, with all that depends on it."""
    common = set.intersection(*states)
    if any(each[:2] == ("space", "acme") for each in common):
        return common
    return {each for each in common if each[1] != "acme" and not (each[0] == "role" and each[1].endswith("@acme"))}


def metadata_of(world):
    return world.nodes[NODE].core.metadata.current


def change_and_restore(source, world, core):
    """Apply random changes, restore to a time between two of them, and return the restored world."""
    store, client = Store(world), world.client()
    store.run(1_000)
    times_ms, states, spaces = [], [], []
    for _ in range(CHANGES):
        channel, request = draw_change(source, metadata_of(world))
        outcome = client.decide(channel, **request)
        print(world.wall_ms, channel, request, "refused" if outcome.failure else "")
        store.run(source.choice([20, 20, 150]))
        times_ms.append(world.wall_ms - 10)
        states.append(permissions_of(metadata_of(world)))
        spaces.append([each.name for each in metadata_of(world).spaces])
    store.run(500)

    for step in source.sample(range(CHANGES // 2, CHANGES), 3):
        after = restored(store, at_ms=times_ms[step], core=core)
        found, expected = permissions_of(metadata_of(after)), lasting(states[step:])
        absent = {("open exports", space) for space in SPACES if space not in spaces[step]}
        revived, lost = sorted(map(str, found - expected - absent)), sorted(map(str, expected - found))
        assert not revived, f"a restore to {times_ms[step]} allows what was removed later: {revived}"
        assert not lost, f"a restore to {times_ms[step]} denies what was never removed: {lost}"
        assert [each.name for each in metadata_of(after).spaces] == spaces[step]
    return after


@pytest.mark.parametrize(
    "seed", named_seeds("REMOVAL_SEEDS") or share(range(first_seed(), first_seed() + SEEDS_IN_FULL), SEEDS_IN_CI)
)
def test_a_restore_allows_exactly_what_was_allowed_ever_since(seed):
    print(f"REMOVAL_SEEDS={seed} .venv/bin/pytest tests/node/restore/test_generated_removals.py")
    source = random.Random(seed)
    core = CoreConfig(archive=ArchiveConfig(every_ms=100, base_commands=source.choice([3, 10, 1_000])))
    world, client = tallies(nodes=1, shards=1, core=core)
    for space in SPACES[1:]:
        client.deploy(space, BUNDLE)
    for _ in range(2):
        world = change_and_restore(source, world, core)


def erased_among(world, keys):
    """Return the keys that an import would recreate only with consent."""
    client = world.client()
    requests = [client.operation(Kind.EXPORT, key, payload=b"") for key in keys]
    for each in requests:
        each.wants_status = 1
    client.submit_all(*requests)
    return {each.key for each in requests if statuses_in(client.reply_to(each.id).payload)[0].status is Status.ERASED}


@pytest.mark.parametrize("seed", share(range(first_seed(), first_seed() + SEEDS_IN_FULL), SEEDS_IN_CI))
def test_a_key_stays_erased_after_restores_to_any_time(seed):
    source = random.Random(seed)
    archive = ArchiveConfig(every_ms=100, base_commands=source.choice([3, 1_000]))
    core = CoreConfig(archive=archive, tombstones_kept_ms=source.choice([100, 1_000_000]))
    world, _ = tallies(nodes=1, shards=2, core=core, cluster_id=b"first")
    keys, erased = ["unused"], set()
    for cluster in ("second", "third"):
        store, client, times_ms = Store(world), world.client(), []
        store.run(1_500)
        for number in range(6):
            times_ms.append(world.wall_ms - 10)
            keys.append(key := f"{cluster}-{number}")
            assert client.insist(Kind.CREATE, key).failure is None
            store.run(200)
            if number == 5 or source.random() < 0.5:
                erased.add(victim := source.choice([each for each in keys if each.startswith(cluster) and each not in erased]))
                assert client.insist(Kind.ERASE, victim, "", {"reason": "on request"}).failure is None
            store.run(300)
        world = restored(store, at_ms=source.choice(times_ms), core=core, cluster_id=cluster.encode())
        assert erased_among(world, keys) == erased
