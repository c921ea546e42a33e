"""Tests for how a running node treats the responses to its own introductions."""

import asyncio
import random
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import msgspec
import pytest

from cluster.errors import IdentityFenced, NodeRemoved, SettingsMismatch, Unavailable, WrongCluster
from cluster.foundation.config import InitialNode
from cluster.foundation.session.failures import failure_of
from cluster.node.membership import join_client
from cluster.node.membership.membership import FIND_RETRY_S, RECHECK_S, Membership
from cluster.node.transport.introduction import IntroductionResponse
from tests.node.membership.founding import PORTS, configured
from tests.node.membership.registries import OWN, core_with, directory_of, introduction_from, member
from tests.skipped_time import run, run_for

LISTED = tuple(InitialNode(name, name, *PORTS) for name in ("n1", "n2", "n3"))


def membership(core, introduce, fail, **settings):
    return Membership(
        config=configured(Path("unused"), "n1", host="n1", initial_nodes=LISTED, **settings),
        core=core,
        initial_nodes=LISTED,
        store=directory_of("n1"),
        introduce=introduce,
        save_nodes=None,
        transport=SimpleNamespace(connect=lambda *_: None),
        gossip=None,
        on_removed=None,
        fail=fail,
        source=random.Random(0),
    )


@pytest.mark.parametrize("task", ["keep_registered", "find_others"])
@pytest.mark.parametrize(
    ("rejection", "has_cluster", "is_fatal"),
    [
        (NodeRemoved, True, True),
        (IdentityFenced, True, True),
        (SettingsMismatch, False, True),
        (SettingsMismatch, True, False),
        (WrongCluster, False, False),
    ],
)
def test_a_node_stops_if_it_has_lost_its_name_or_its_settings_keep_it_from_its_cluster(task, rejection, has_cluster, is_fatal):
    async def introduce(host, port):
        raise rejection()

    failures = []
    members = membership(core_with(member("n1"), member("n2")) if has_cluster else core_with(), introduce, failures.append)
    run_for(1.5 * FIND_RETRY_S, members.find_others(None) if task == "find_others" else members.keep_registered(None, None))
    assert {type(each) for each in failures} == ({rejection} if is_fatal else set())


@pytest.mark.parametrize(("protocol", "registered", "repeats"), [(8, "", False), (9, "", True), (9, "eu", False)])
def test_a_node_introduces_itself_again_until_its_region_is_registered(protocol, registered, repeats):
    core = core_with(member("n1", region=registered), member("n2"), connected=["n2"])
    core.metadata.current = msgspec.structs.replace(core.metadata.current, protocol=protocol)
    introduce = AsyncMock(return_value=SimpleNamespace(metadata=None, secrets=""))
    run_for(1.5 * RECHECK_S, membership(core, introduce, None, labels={"region": "eu"}).keep_registered(None, None))
    assert introduce.await_count == 1 + repeats


def test_an_address_is_asked_again_only_once_its_last_request_has_failed():
    asked = []

    async def introduce(host, port):
        asked.append(host)
        if host == "n2":
            await asyncio.Event().wait()
        raise Unavailable()

    run_for(3.5 * FIND_RETRY_S, membership(core_with(), introduce, None).find_others(None))
    assert asked == ["n2", "n3", "n3", "n3"]


@pytest.mark.parametrize("tls", [None, "context"])
def test_a_probe_presents_the_credentials_and_raises_the_rejection(monkeypatch, tls):
    response = IntroductionResponse("", b"", 0, "", failure_of(WrongCluster(contested="n2")))
    introduce = AsyncMock(return_value=(response, 0.0))
    monkeypatch.setattr(join_client, "introduce", introduce)
    probe = introduction_from("n1", OWN, probe=True)
    with pytest.raises(WrongCluster) as raised:
        run(join_client.probe("n2", 7401, probe, tls and join_client.JoinCredentials(tls, "")))
    assert raised.value.details == {"contested": "n2"}
    assert introduce.await_args.args == ("n2", 7401, probe, tls)
