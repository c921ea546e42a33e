"""Tests for the document's side of signed webhooks: who reaches the handler, and how often it runs."""

from __future__ import annotations

import json
from datetime import timedelta
from pathlib import Path

import msgspec
import pytest

from cluster.documents.handlers.outbox import Delivery
from cluster.documents.http import webhooks
from cluster.documents.runtime import DELIVER_CHANNEL, HTTP_CHANNEL, Code, Invocation
from cluster.errors import DocumentDeleted, HandlerFailed, InvalidBundle, PermissionDenied, UnknownChannel, UnknownRoute
from cluster.ids import Principal
from cluster.simulate import Simulation, load, simulate
from cluster.simulate.kit import TestKit
from tests.documents.typescript.project import needs_node, project, with_packages

SOURCE = """from moot import BadRequest, Command, Document, Principal, Request, Response, field, on, read
class Till(Document, on_missing="create"):
    ran: list[str] = field.public()
    @read.gate
    def admits(self, who: Principal) -> bool:
        return not who.agent.startswith("webhook:")
    @on.webhook("orders")
    @on.webhook("payments")
    def paid(self, ctx: Command, request: Request) -> Response:
        self.ran.append(ctx.cause)
        if request.body == b"refuse":
            raise BadRequest("not yet")
        return Response(status=503 if request.body == b"busy" else 200)
"""
TYPESCRIPT = """import { document, list, record, str } from "moot-client/document";
export const till = document({ gate: (doc, who) => who === "ann@acme", state: { ran: list(str) } });
export const paid = till.webhook("payments", {
  body: record("Paid", { kind: str }),
  run(doc, ctx, args, request) { doc.ran.push(`${ctx.cause} ${request.body.kind}`); },
});
"""


def simulated(folder: Path, source: str = SOURCE) -> Simulation:
    (folder / "till.py").write_text(source)
    return simulate(load(folder / "till.py"), by=None)


@pytest.fixture
def till(tmp_path: Path) -> Simulation:
    return simulated(tmp_path)


@pytest.mark.slow
def test_a_delivery_runs_until_it_succeeds_and_never_again(till: Simulation, tmp_path: Path) -> None:
    with pytest.raises(Exception, match="not yet"):
        till.webhook("payments", id="a", body=b"refuse")
    with pytest.raises(HandlerFailed):
        till.webhook("payments", id="a", body=b"busy")
    screen = till.visitor("ann@acme").watch()
    assert till.webhook("payments", id="a", body=b"x" * 200_000).status == 200
    assert screen.view == {"ran": ["a"]}
    screen.close()
    till.restart()
    (tmp_path / "later.py").write_text(SOURCE.replace("(Document,", "(Document, version=2,") + "    more: int = 0\n")
    till.deploy(load(tmp_path / "later.py"))
    till.advance(timedelta(days=29))
    assert [till.webhook(name, id="a").status for name in ("orders", "payments")] == [200, 204]
    assert [till.webhook("payments").status for _ in range(2)] == [200, 200]
    assert till.replay().equal


def test_deliveries_postpone_expiry_and_do_not_revive_a_document(tmp_path: Path) -> None:
    expiring = SOURCE.replace("(Document,", "(Document, delete_after=timedelta(hours=3),")
    till = simulated(
        tmp_path, "from datetime import timedelta\n" + expiring.replace('raise BadRequest("not yet")', "ctx.delete()")
    )
    for id in "abc":
        till.webhook("payments", id=id)
        till.advance(timedelta(hours=2))
    assert till.webhook("payments", id="last", body=b"refuse").status == 200
    with pytest.raises(DocumentDeleted):
        till.webhook("payments", id="last")


@pytest.mark.slow
def test_old_ids_are_evicted(till: Simulation, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(webhooks, "DELIVERIES_MAX", 3)
    for id in "abcadba":
        till.webhook("payments", id=id)
    till.advance(timedelta(days=31))
    till.webhook("payments", id="e")
    assert till.state["ran"] == list("abcdae")
    assert len(till._instance().state()[webhooks.DELIVERIES_FIELD]) == 1


def test_no_other_sender_reaches_the_handler(till: Simulation) -> None:
    till.webhook("payments", id="a")
    for who in ("ann@acme", "operator@moot", "webhook:till/payments@acme", "webhook:till/orders@moot"):
        for id in "ab":
            with pytest.raises(PermissionDenied):
                till.visitor(who).http.post("/-webhook/payments", headers={"ce-id": id})
    with pytest.raises(UnknownChannel):
        till.visitor("ann@acme").send("paid")
    request = msgspec.Raw(b'{"method":"POST","path":"/-webhook/payments","headers":{"ce-id":"b"}}')
    message = msgspec.json.encode(Delivery(item=(1, 1, 0), fence=(1, 0), channel=HTTP_CHANNEL, payload=request))
    sent = Invocation(DELIVER_CHANNEL, message, Principal("document:till/other", "moot"), 0, bytes(16), 99)
    assert till._instance().fire(sent).code is Code.DENIED
    assert till.state["ran"] == ["a"]


def test_path_parameters_do_not_acknowledge_an_undeclared_webhook(tmp_path: Path) -> None:
    other = '    @on.http("/{a}/{b}")\n    def other(self, ctx: Command, a: str, b: str) -> None: pass\n'
    with pytest.raises(UnknownRoute):
        simulated(tmp_path, SOURCE + other).webhook("refunds")


@pytest.mark.parametrize(
    ("decorator", "cause"),
    [
        ('on.http("/open")', "without a signature"),
        ("on.message", "without a signature"),
        ('on.http("/-webhook/orders", method="PUT")', "reserved for signed webhooks"),
        ('on.webhook("a/b")', "must match"),
        ("on.webhook", "needs a name"),
    ],
)
def test_mistakes_are_rejected_at_deployment(tmp_path: Path, decorator: str, cause: str) -> None:
    with pytest.raises(InvalidBundle, match=cause):
        simulated(tmp_path, SOURCE.replace('on.webhook("orders")', decorator))


@pytest.mark.slow
@needs_node
def test_typescript_documents_have_webhooks(tmp_path: Path) -> None:
    kit = TestKit(load(project(with_packages(tmp_path), "till", TYPESCRIPT)))
    sent = {"json": {"kind": "paid", "unknown": 1}}
    delivery = {"do": "webhook", "name": "payments", "args": sent | {"id": "a"}}
    unsigned = {"do": "http", "who": "ann@acme", "name": "POST", "args": sent | {"path": "/-webhook/payments"}}
    requests = ({"do": "simulate", "who": "ann@acme"}, delivery, delivery, unsigned, {"do": "state"})
    *_, denied, state = (json.loads(kit.answer(json.dumps(each).encode())) for each in requests)
    assert (denied["error"]["reason"], state["ok"]) == (PermissionDenied.reason, {"ran": ["a paid"]})
