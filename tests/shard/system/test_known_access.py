"""Tests that the record of a recovery keeps the changes of access that only a survivor's copy of the metadata has."""

import base64

import msgspec
import pytest

from cluster.documents.runtime import Code
from cluster.foundation.access import NODE_AUTHORITY, Role
from cluster.shard.map import nodes as registry
from cluster.shard.system.access import CHANGES_KEPT_MAX
from cluster.shard.system.known_access import KnownAccess
from cluster.shard.system.program import SystemInstance
from tests.node.core.tally import BUNDLE
from tests.seeds import chance
from tests.shard.system.access_cluster import Cluster

USERS = ("ann@staff", "ann@acme", "bob@acme")
SYSTEM_ROW = {"shard": 0, "source": "n1", "replica": 9, "last_index": 1, "commit_index": 1}


def started():
    cluster = Cluster()
    assert cluster.join("n2").code is cluster.join("n3").code is cluster.run("require", protocol=9).code is Code.OK
    return cluster


def change(cluster, source):
    """Make a random change, which may be refused. Several changes can share a millisecond."""
    cluster.now_ms += source.choice((0, 1, 2_000))
    space = source.choice("ab")
    role = source.choice(({"role": 2}, {"role": 3, "space": space}))
    secrets = {"number": cluster.access.secrets.number + 1, "fingerprint": "ab" * 8, "made_by": "n1"}
    channel, fields = source.choice(
        [
            ("access", {"do": source.choice(("add_authority", "add_authority", "remove_authority")), "name": "acme"}),
            ("access", {"do": "add_authority", "name": "staff"}),
            ("access", {"do": "grant", "principal": source.choice(USERS), **role}),
            ("access", {"do": "revoke", "principal": source.choice(USERS), **role}),
            ("access", {"do": "revoke_tokens", "principal": source.choice(USERS)}),
            ("access", {"do": "restrict_code", "space": space, "wasm_only": source.random() < 0.5}),
            ("access", {"do": "replace_secrets", "distrusted": source.choice(("", "", "n2")), **secrets}),
            ("deploy", {"space": space, "bundle": base64.b64encode(BUNDLE).decode()}),
            ("delete_space", {"space": space}),
        ]
    )
    if channel == "access":
        fields["reason"] = str(cluster.instance.metadata.version)
    cluster.run(channel, **fields)
    return cluster.instance.metadata


def recover(cluster, *copies):
    known = KnownAccess()
    for each in copies:
        known = known.merge(msgspec.msgpack.decode(msgspec.msgpack.encode(KnownAccess.of(each)), type=KnownAccess))
    assert cluster.run("recover", by="ann", reason="fire", lost=["n3"], shards=[SYSTEM_ROW], known=known).code is Code.OK
    return cluster.instance.metadata


def test_access_is_as_in_the_newest_of_the_recovered_log_and_the_survivors_copies():
    source = chance()
    for _ in range(60):
        cluster = started()
        history = [change(cluster, source) for _ in range(30)]
        picked = [source.choice(history) for _ in range(3)]
        newest = max(picked, key=lambda each: each.version)

        cluster.instance = SystemInstance(picked[0])
        after = recover(cluster, *picked[1:])
        assert KnownAccess.of(after) == KnownAccess.of(newest)
        assert after.access.nodes == newest.access.nodes
        assert not {each.name for each in after.spaces} & set(newest.deleted_spaces)
        assert registry.get(after.nodes, "n2").standing is registry.get(newest.nodes, "n2").standing


@pytest.mark.parametrize("later_ms", [0, 1])
def test_a_change_during_an_interrupted_recovery_does_not_hide_an_earlier_revocation(later_ms):
    cluster = started()
    cluster.run("access", do="add_authority", name="acme")
    recovered = cluster.instance.metadata
    cluster.run("access", do="revoke_tokens", principal="ann@acme")
    survivor = cluster.instance.metadata

    cluster.instance = SystemInstance(recovered)
    cluster.now_ms += later_ms
    cluster.run("access", do="revoke_tokens", principal="bob@acme")
    assert {each.principal for each in recover(cluster, survivor).access.revocations} == {"ann@acme", "bob@acme"}


@pytest.mark.parametrize("later_ms", [-1_000, 0, 1_000])
def test_a_grant_during_an_interrupted_recovery_brings_back_no_role_and_opens_no_space(later_ms):
    def grant(principal, do="grant", **role):
        assert cluster.run("access", do=do, principal=principal, **role).code is Code.OK

    cluster = started()
    cluster.run("access", do="add_authority", name="acme")
    grant("root@acme", role=Role.OPERATOR)
    grant("ann@acme", role=Role.OWNER, space="a")
    recovered = cluster.instance.metadata
    grant("bob@acme", role=Role.OWNER, space="a")
    grant("ann@acme", "revoke", role=Role.OWNER, space="a")
    survivor = cluster.instance.metadata

    cluster.instance = SystemInstance(recovered)
    cluster.now_ms += later_ms
    grant("eve@acme", role=Role.OPERATOR)
    after = recover(cluster, cluster.instance.metadata, survivor)
    assert [each.principal for each in after.access.grants] == ["root@acme", f"owner-of-a@{NODE_AUTHORITY}"]
    assert KnownAccess.of(survivor).merge(KnownAccess.of(after)) == KnownAccess.of(after)


def test_a_copy_from_before_the_start_of_the_audit_log_takes_nothing_away():
    cluster = started()
    cluster.run("access", do="add_authority", name="acme")
    stale = cluster.instance.metadata
    for number in range(CHANGES_KEPT_MAX):
        cluster.run("access", do="grant", principal=f"user{number}@acme", role=Role.OPERATOR)
    assert len(recover(cluster, stale).access.grants) == CHANGES_KEPT_MAX
