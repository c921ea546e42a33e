"""Tests for the validation and the commit of a space's settings."""

from __future__ import annotations

from types import SimpleNamespace
from typing import cast

import pytest

from cluster.errors import InvalidRequest, InvalidSetting
from cluster.node.admin.context import AdminContext
from cluster.node.admin.settings import prepare_settings
from cluster.shard.model.usage import ACCOUNTS
from cluster.shard.system.program import CONFIGURE_CHANNEL


@pytest.mark.parametrize(
    ("space", "settings", "told"), [("chat", {}, "no settings were given"), (ACCOUNTS, {"steps_max": "5000"}, "built-in space")]
)
async def test_an_invalid_setting_is_rejected_before_it_is_committed(space: str, settings: dict[str, str], told: str) -> None:
    metadata = SimpleNamespace(space=lambda name: SimpleNamespace(name=name))
    context = cast(AdminContext, SimpleNamespace(core=SimpleNamespace(metadata=metadata)))  # nothing can be sent
    with pytest.raises(InvalidRequest, match=told):
        await prepare_settings(context, {"space": space, "settings": settings, "reason": ""})


async def test_settings_do_not_wait_for_nodes_to_compile_code() -> None:
    """A node that was restarted compiles the code of a space when it needs it, perhaps never."""
    sent: list[str] = []

    async def decide(channel: str, message: dict[str, object]) -> dict[str, object]:
        sent.append(channel)
        return {"version": 7, "changed": True}

    async def wait_for_version(version: int) -> None:
        assert version == 7

    def never(*_: object) -> bool:
        raise AssertionError("nobody has to compile anything")

    metadata = SimpleNamespace(space=lambda name: SimpleNamespace(name=name, code_hash=b"code"))
    programs = SimpleNamespace(compilations=SimpleNamespace(has=never))
    core = SimpleNamespace(
        node="n1",
        connected=["n2"],
        metadata=metadata,
        programs=programs,
        metadata_sync=SimpleNamespace(versions={"n2": 7}),
        context=SimpleNamespace(pacer=SimpleNamespace(wanted=set())),
    )
    system = SimpleNamespace(decide=decide, wait_for_version=wait_for_version)
    context = cast(AdminContext, SimpleNamespace(cluster_id="", core=core, system_document=system))
    prepared = await prepare_settings(context, {"space": "chat", "settings": {"steps_max": "5000"}, "reason": ""})
    answer = await prepared.run()
    assert (answer, sent) == ({"changed": True}, [CONFIGURE_CHANNEL])


@pytest.mark.parametrize(
    "settings", [{"code": "[" * 100_000}, {"steps_max": f'"{"9" * 5_000}"'}, {"state_bytes_max": f'"{"9" * 5_000} B"'}]
)
async def test_a_value_that_python_cannot_read_is_refused_like_other_wrong_ones(settings: dict[str, str]) -> None:
    """Deep nesting and thousands of digits have errors of their own."""
    metadata = SimpleNamespace(space=lambda name: SimpleNamespace(name=name))
    context = cast(AdminContext, SimpleNamespace(core=SimpleNamespace(metadata=metadata)))
    with pytest.raises(InvalidSetting):
        await prepare_settings(context, {"space": "chat", "settings": settings, "reason": ""})
