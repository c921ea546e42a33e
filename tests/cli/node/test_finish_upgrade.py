"""Tests for `moot node finish-upgrade`."""

import asyncio
from unittest.mock import patch

import pytest

from cluster import __version__
from cluster.client import Client
from tests.cli.scripted import scripted
from tests.cli.terminal import called


@pytest.mark.parametrize(("release", "code", "calls"), [("0.8.0", 4, 0), (__version__, 0, 1)])
async def test_a_node_of_an_older_release_is_not_asked_to_finish_its_own_upgrade(release, code, calls, tmp_path):
    async with scripted("n1") as (node,):
        node.answers["GetStatus"] = [{"node_id": "n1", "version": release}]
        node.answers["FinishUpgrade"] = [{"changed": True}]
        done = await asyncio.to_thread(called, "node", "finish-upgrade", "--address", node.address, cwd=tmp_path)
    assert (done.code, len(node.asked("FinishUpgrade"))) == (code, calls)


async def test_the_call_has_minutes_for_the_code_of_many_spaces(tmp_path):
    async with scripted("n1") as (node,):
        node.answers["GetStatus"] = [{"node_id": "n1", "version": __version__}]
        node.answers["FinishUpgrade"] = [{"changed": True}]
        with patch.object(Client, "_call_once", autospec=True, side_effect=Client._call_once) as calls:
            await asyncio.to_thread(called, "node", "finish-upgrade", "--address", node.address, cwd=tmp_path)
    _, path, *_, timeout_s = calls.call_args.args
    assert path.endswith("/FinishUpgrade")
    assert timeout_s > 300
