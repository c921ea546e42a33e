"""Tests for the typed gRPC services of real nodes and routers."""

from __future__ import annotations

import json
from contextlib import closing
from pathlib import Path

import grpc
import pytest

from chaos.live.hooks import HookedLauncher
from chaos.live.processes import LiveCluster, until
from cluster.documents.deploy.bundle import Bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.router.grpc.typed.api import Api
from cluster.router.grpc.typed.files import descriptor
from cluster.tools import projects
from cluster.v1 import documents_pb2 as wire
from cluster.v1.documents_pb2_grpc import DocumentServiceStub
from tests.documents.wasm import program_bundles
from tests.end_to_end.clusters import kept_running, soon
from tests.foreign.commands import run
from tests.leaks import processes
from tests.node.core.roles.help_desk import CUSTOMER, ORGS, TICKETS, code_of
from tests.router.grpc.typed.callers import details_of, discover, error_of, reflect
from tests.smoke.shell import require_grpcurl

pytestmark = pytest.mark.slow

SHOP = '''
from dataclasses import dataclass
from moot import Command, Document, Principal, Refused, field, on, read

@dataclass
class TooDear(Refused):
    limit: int

class Shop(Document):
    """Sells things."""

    total: int = field.public(0)

    @read.gate
    def admits(self, who: Principal) -> bool:
        return who.agent != "eve"

    @on.message
    def buy(self, ctx: Command, price: int, note: str = "") -> int:
        if price > 100:
            raise TooDear(100)
        self.total += price
        return self.total
'''


def bundle_of(source):
    return Bundle("shop", (("shop.py", source.encode()),)).encode()


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    folder = tmp_path_factory.mktemp("typed")
    live = LiveCluster(folder / "cluster", 1, shards=1, secure=True)
    with closing(HookedLauncher(folder / "site", [processes.install])) as live.local.launcher:
        yield from kept_running(live, {})


async def log_in(live, principal, **more):
    made = await until(
        lambda: live.ask(live.nodes[0], "CreateToken", principal=principal, duration_ms=600_000, **more), "a token"
    )
    return (("authorization", f"Bearer {made.token}"),)


@pytest.fixture(params=["node", "router"])
def gateway(request):
    return request.param


@pytest.fixture
async def shop(secure, gateway):
    """An operator's client of the space `shop`."""
    node = secure.nodes[0]
    if not secure.local.routers:
        await secure.ask(node, "AddAuthority", name="acme")
        await secure.ask(node, "GrantRole", principal="root@acme", role="ROLE_OPERATOR")
        await secure.ask(node, "GrantRole", principal="backend@acme", role="ROLE_DELEGATE", authority="acme")
        await secure.deploy_bundle("shop", bundle_of(SHOP))
        await secure.start_routers(1)
    authority = (await secure.ask(node, "CreateToken", principal="root@acme", duration_ms=60_000)).authority
    address = (node if gateway == "node" else secure.local.routers[0]).address
    options = [("grpc.enable_retries", 0)]  # otherwise grpcio removes the header that marks a retry
    async with grpc.aio.secure_channel(address, grpc.ssl_channel_credentials(authority.encode()), options) as channel:
        yield await discover(channel, "shop", await log_in(secure, "root@acme"))


async def deploy(live, shop, space, bundle):
    await live.deploy_bundle(space, bundle)
    return await soon(lambda: discover(shop.channel, space, shop.metadata))


async def logged(live, key):
    history = await live.ask(live.nodes[0], "ReadHistory", document={"space": "shop", "key": key})
    return [(each.kind, each.sender, each.channel, each.payload, each.answer) for each in history.commands]


async def test_grpcurl_calls_a_handler_without_a_proto_file(live):
    require_grpcurl()
    for method, data in ("Create", '{"key": "typed"}'), ("Add", '{"key": "typed", "amount": 5}'):
        target = live.nodes[0].address, f"counter.v1.CounterService/{method}"
        printed = await run("grpcurl", "-plaintext", "-H", "moot-principal: alice@acme", "-d", data, *target)
    assert json.loads(printed)["result"] == "5"


async def test_a_typed_call_logs_the_same_command_as_a_generic_one(secure, shop, gateway):
    generic, document = DocumentServiceStub(shop.channel), wire.Document(space="shop", key=f"generic-{gateway}")
    for_ann = (*await log_in(secure, "backend@acme"), ("moot-principal", "ann@acme"))
    await generic.Create(wire.CreateRequest(document=document, payload=b"{}"), metadata=for_ann)
    await shop("Create", gateway, metadata=for_ann)
    for values in {"price": 0}, {"note": "é" * 20_000, "price": 7}:
        await generic.Send(
            wire.SendRequest(document=document, channel="buy", payload=json.dumps(values).encode()), metadata=for_ann
        )
        await shop("Buy", gateway, metadata=for_ann, **values)

    commands = await logged(secure, gateway)
    assert commands == await logged(secure, document.key)
    assert [each[1] for each in commands] == ["ann@acme"] * 3


async def test_a_watch_follows_writes_and_failures_are_typed(secure, shop, gateway):
    key = f"watched-{gateway}"
    await shop("Create", key)
    watch = shop("Watch", key)
    assert (await watch.read()).view.total == 0

    assert shop.unpack((await details_of(shop("Buy", key, price=101)))[-1]).limit == 100
    await shop("Buy", key, price=5)
    assert (await watch.read()).view.total == (await shop("Read", key)).view.total == 5
    watch.cancel()

    unknown_field = b"\x0a\x01k\x7a\x80\x80\x02" + bytes(32_768)  # large enough to fail in the thread
    send = shop.channel.unary_unary("/shop.v1.ShopService/Buy")
    assert await error_of(send(unknown_field, metadata=shop.metadata)) == ("INVALID_PAYLOAD", "no")
    await processes.assert_no_leaks(secure)


async def test_a_watch_follows_the_policy_of_another_document(secure, shop, gateway):
    orgs = await deploy(secure, shop, ORGS, code_of("Organization"))
    tickets = await deploy(secure, shop, TICKETS, code_of("Ticket"))
    customer = await log_in(secure, CUSTOMER)
    await orgs("Create", gateway)
    await orgs("Employ", gateway, agents={"items": [CUSTOMER, "root@acme"]}, members={"items": [CUSTOMER]})
    await tickets("Create", gateway, metadata=customer, org=gateway, text="Help")
    await tickets("Note", gateway, text="secret")
    own, agents = tickets("Watch", gateway, metadata=customer), tickets("Watch", gateway)
    before = await own.read()
    assert before.view.notes == (await agents.read()).view.notes == "secret"

    await orgs("Employ", gateway, agents={}, members={})
    after = await own.read()
    assert (after.position, after.view.said, after.view.notes) == (before.position, "Help", "")
    assert await error_of(agents.read()) == ("PERMISSION_DENIED", "no")
    own.cancel()


async def test_a_marked_retry_needs_a_key(shop, gateway):
    key, marked = f"retried-{gateway}", ("grpc-previous-rpc-attempts", "1")
    await shop("Create", key)
    await shop("Buy", key, price=1, idempotency_key="once")
    assert (await shop("Buy", key, price=1, metadata=(*shop.metadata, marked, ("idempotency-key", "once")))).result == 1
    assert await error_of(shop("Buy", key, price=1, metadata=(*shop.metadata, marked))) == ("OUTCOME_UNKNOWN", "unknown")
    assert await error_of(shop("Buy", key, price=1, metadata=(marked,))) == ("UNAUTHENTICATED", "unknown")
    assert (await shop("Read", key)).view.total == 1


async def test_callers_without_access_get_neither_documents_nor_descriptors(secure, shop, gateway):
    key = f"guarded-{gateway}"
    await shop("Create", key)
    assert shop.file == descriptor(Api(BundleLoader().load(bundle_of(SHOP)).schema(), "shop"))
    assert "Sells things." in str(shop.file.source_code_info)
    assert "ShopService" in str(await reflect(shop.channel, shop.metadata, list_services="*"))

    for reason, metadata in {
        "UNAUTHENTICATED": (),
        "UNKNOWN_DOCUMENT": await log_in(secure, "eve@acme"),
        "PERMISSION_DENIED": await log_in(secure, "root@acme", spaces=["other"]),
    }.items():
        assert await error_of(shop("Buy", key, price=1, metadata=metadata)) == (reason, "no")
        assert await error_of(shop("Read", key, metadata=metadata)) == (reason, "no")
        assert await error_of(shop("Watch", key, metadata=metadata).read()) == (reason, "no")
        assert "ShopService" not in str(await reflect(shop.channel, metadata, list_services="*"))
        for request in {"file_containing_symbol": shop.service.full_name}, {"file_by_filename": shop.file.name}:
            assert (await reflect(shop.channel, metadata, **request)).HasField("error_response")


@pytest.mark.parametrize("gateway", ["router"])
async def test_a_guest_reaches_only_spaces_that_admit_guests(secure, shop):
    guest = (("authorization", f"Bearer guest:{'a' * 64}"),)
    stall = await deploy(secure, shop, "stall", bundle_of(SHOP.replace("(Document)", "(Document, guests=True)")))
    await stall("Create", "a")
    assert (await stall("Buy", "a", price=1, metadata=guest)).result == 1
    assert await error_of(shop("Read", "a", metadata=guest)) == ("PERMISSION_DENIED", "no")
    assert "StallService" not in str(await reflect(shop.channel, guest, list_services="*"))


@pytest.mark.parametrize("gateway", ["router"])
async def test_the_key_selects_the_code_in_a_gradual_rollout(secure, shop):
    old = await deploy(secure, shop, "gradual", bundle_of(SHOP))
    newer = bundle_of(SHOP.replace('note: str = ""', 'note: str = "", tip: int = 0').replace("+= price", "+= price + tip"))
    await secure.ask(secure.nodes[0], "DeploySpace", timeout_s=30, space="gradual", bundle=newer, plan={"keys": ["early"]})

    async def discover_newer():
        found = await discover(shop.channel, "gradual", shop.metadata)
        assert found.file != old.file
        return found

    new = await soon(discover_newer)
    for key in "early", "late":
        await old("Create", key)
        assert (await old("Buy", key, price=1)).result == 1
    assert (await new("Buy", "early", price=1, tip=2)).result == 4
    assert "regenerate" in await new("Buy", "late", price=1, tip=2).details()


@pytest.mark.extended
@pytest.mark.parametrize("gateway", ["router"])
async def test_a_router_serves_a_class_in_rust(secure, shop):
    folder = Path(projects.__file__).parent / "templates" / "wasm"
    files = (
        ("document.json", (folder / "document.json").read_bytes()),
        ("template.wasm", (folder / "counter.rs.wasm").read_bytes()),
    )
    counter = await deploy(secure, shop, "in-rust", Bundle("document", files).encode())
    await counter("Create", "a")
    assert (await counter("Add", "a", amount=5)).result == (await counter("Read", "a")).view.total == 5
    assert (await details_of(counter("Add", "a", amount=101)))[-1].TypeName().endswith(".TooMuchRefusal")


@pytest.mark.extended
@pytest.mark.parametrize("gateway", ["router"])
async def test_a_router_serves_a_class_in_javascript(secure, shop):
    bank = await deploy(secure, shop, "bank", program_bundles.bundle().encode())
    await bank("Create", "a")
    await bank("Open", "a", cents=5)
    assert [each.key for each in (await bank("Read", "a")).view.accounts.entries] == ["root@acme"]
