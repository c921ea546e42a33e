"""Tests for the verification of webhook signatures, and for the file of secrets."""

from __future__ import annotations

import base64
import inspect
import logging
import time
import traceback
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from chaos.documents import payee
from cluster.documents.http.requests import REQUEST_BODY_BYTES_MAX, decode_request
from cluster.errors import ConfigurationInvalid, InvalidPayload, Unauthenticated, Unavailable
from cluster.ids import DocumentId
from cluster.router.auth.webhook_secrets import WebhookSecrets
from cluster.router.auth.webhook_signatures import ED25519_SIGNATURES_MAX, SCHEMES
from cluster.router.http.app import HttpEdge
from cluster.router.http.webhooks import verified_operation
from tests.router.http.signatures import BODY, NEW, NOW, OLD, signed, write_secrets
from tests.router.http_serving import browsing
from tests.router.scripted import Exchange, attempt, read_audit_log

MAIN = DocumentId("payee", "main")


def verdict(secrets: WebhookSecrets, headers: dict[str, str], body: bytes = BODY, to: DocumentId = MAIN) -> str:
    """The delivery's ID, or the cause of its rejection."""
    try:
        return decode_request(verified_operation(secrets, to, "payments", headers, body, NOW).payload).headers["ce-id"]
    except Unauthenticated as error:
        return error.details["webhook"]


@pytest.mark.parametrize("scheme", SCHEMES)
def test_only_authentic_deliveries_pass(tmp_path: Path, scheme: str) -> None:
    secrets, good = WebhookSecrets(write_secrets(tmp_path, scheme, OLD)), signed(scheme, OLD)
    assert verdict(secrets, good) == "evt_1"
    assert verdict(secrets, good, BODY + b" ") == verdict(secrets, signed(scheme, NEW)) == "signature"
    assert verdict(secrets, good, to=DocumentId("other", "main")) == verdict(WebhookSecrets(), good) == "unknown"
    assert verdict(secrets, good, to=DocumentId("payee", "other")) == "document"
    assert {verdict(secrets, signed(other, OLD)) for other in SCHEMES.keys() - {scheme}} == {"header"}
    for name in good.keys() - {"x-github-delivery"}:
        for damaged in ("", "\xff", ",= ,", good[name][:-1], "9" * 5000):
            assert verdict(secrets, good | {name: damaged}) in ("header", "signature")
    late = "evt_1" if scheme == "github" else "timestamp"
    verdicts = [verdict(secrets, signed(scheme, OLD, at=NOW + offset)) for offset in (-301, -300, 300, 301)]
    assert verdicts == [late, "evt_1", "evt_1", late]


def test_only_the_id_its_source_and_the_event_type_are_forwarded(tmp_path: Path) -> None:
    headers = signed("github", OLD) | {"x-github-event": "push", "ce-id": "other", "prefer": "unsigned"}
    operation = verified_operation(WebhookSecrets(write_secrets(tmp_path, "github", OLD)), MAIN, "payments", headers, BODY, NOW)
    assert decode_request(operation.payload).headers == {"ce-id": "evt_1", "ce-source": "github", "ce-type": "push"}


@pytest.mark.parametrize("body", [b"", b"[]", b"{}", b'{"id": 1}', b'{"id": ""}', b"\xff"])
def test_a_stripe_event_needs_an_id(body: bytes) -> None:
    with pytest.raises(InvalidPayload):
        SCHEMES["stripe"].verify([OLD.encode()], signed("stripe", OLD, body), body, NOW)


def test_secrets_rotate_and_a_broken_file_fails_closed(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    file = Path(write_secrets(tmp_path, "stripe", OLD))
    secrets = WebhookSecrets(str(file))
    for damage in (file.unlink, lambda: file.write_text(OLD)):
        for valid in ([OLD, NEW], [NEW]):
            write_secrets(tmp_path, "stripe", *valid)
            assert [each for each in (OLD, NEW) if verdict(secrets, signed("stripe", each)) == "evt_1"] == valid
        damage()
        for _ in range(3):
            with pytest.raises(Unavailable):
                verdict(secrets, signed("stripe", NEW))
    assert len(caplog.records) == 2
    assert OLD[6:20] not in caplog.text


@pytest.mark.parametrize(("text", "cause"), [("secret = '%s'", "must be a table"), ("[a.b]\nsecrets = [%s]", "line 2")])
def test_errors_name_the_cause_but_not_the_secret(tmp_path: Path, text: str, cause: str) -> None:
    (tmp_path / "file").write_text(text % OLD)
    with pytest.raises(ConfigurationInvalid, match=cause) as raised:
        WebhookSecrets(str(tmp_path / "file"))
    assert OLD[6:20] not in "".join(traceback.format_exception(raised.value))


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("[a.b]\n[a.'%s']", "both names"),
        ("[a.b]\n'%s' = 1", "only options"),
        ("[a.b]\nscheme = '%s'", "scheme must be"),
        ("[a.b]\nscheme = 'github'\nsecrets = '%s'", "list of strings"),
        ("[a.b]\nscheme = 'github'\nsecrets = ['%s', '']", "at least 16 bytes"),
        ("[a.b]\nscheme = 'github'\nsecrets = ['%s']\ndocuments = []", "documents must be"),
        ("[a.b]\nscheme = 'github'\nsecrets = ['%s']\ndocuments = 'main'", "documents must be"),
        *[(f"[a.b]\nscheme = '{scheme}'\nsecrets = ['%s']", "documents is missing") for scheme in SCHEMES],
        ("[a.b]\nscheme = 'github'\nsecrets = ['%s']\nbody_bytes_max = 1048577", "body_bytes_max must be"),
        ("[a.b]\nscheme = 'standard'\nsecrets = ['%s!']", "base64"),
        ("[a.b]\nscheme = 'standard'\nsecrets = ['%s', 'whpk_AAAA']", "base64"),
    ],
)
def test_an_invalid_table_disables_only_its_webhook(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, text: str, cause: str
) -> None:
    running = WebhookSecrets(write_secrets(tmp_path, "github", NEW))
    restarted = WebhookSecrets(write_secrets(tmp_path, "github", NEW, more=text % OLD))
    for secrets in (running, restarted):
        assert verdict(secrets, signed("github", NEW)) == "evt_1"
        with pytest.raises(Unavailable):
            secrets.find("a", "b")
    assert caplog.text.count(cause) == 2
    assert OLD[6:20] not in caplog.text


@pytest.mark.parametrize("secret", [OLD, OLD.removeprefix("whsec_"), f"v1,{OLD}"])
def test_a_standard_secret_is_accepted_as_providers_display_it(tmp_path: Path, secret: str) -> None:
    assert verdict(WebhookSecrets(write_secrets(tmp_path, "standard", secret)), signed("standard", OLD)) == "evt_1"


def test_a_public_key_verifies_only_ed25519_signatures(tmp_path: Path) -> None:
    key = Ed25519PrivateKey.generate()
    public = base64.b64encode(key.public_key().public_bytes_raw()).decode()
    secrets = WebhookSecrets(write_secrets(tmp_path, "standard", f"whpk_{public}", OLD))

    def headers(signer: Ed25519PrivateKey, before: str = "", at: int = NOW) -> dict[str, str]:
        signature = base64.b64encode(signer.sign(b"evt_1.%d.%b" % (at, BODY))).decode()
        return signed("standard", NEW, at=at) | {"webhook-signature": f"{before} v1a,{signature}"}

    assert verdict(secrets, headers(key, "v1a,AAAA v1a,\xff v1,AAAA")) == verdict(secrets, signed("standard", OLD)) == "evt_1"
    assert verdict(secrets, headers(key, at=NOW - 301)) == "timestamp"
    assert verdict(secrets, headers(key), BODY + b" ") == "signature"
    too_many = headers(key, "v1a,AAAA " * ED25519_SIGNATURES_MAX)
    for wrong in (headers(Ed25519PrivateKey.generate()), signed("standard", f"whsec_{public}"), too_many):
        assert verdict(secrets, wrong) == "signature"


async def test_only_its_own_table_raises_the_size_limit_of_a_webhook(tmp_path: Path) -> None:
    file, limit = write_secrets(tmp_path, "github", OLD), 1_000_000
    async with browsing(webhooks=WebhookSecrets(file)) as browser:
        browser.backend.deploy("payee", inspect.getsource(payee))

        async def deliver(size: int, secret: str = OLD, name: str = "payments") -> int:
            body = BODY.ljust(size)
            return (await browser.post(f"/payee/main/-webhook/{name}", body, signed("github", secret, body))).status

        assert await deliver(REQUEST_BODY_BYTES_MAX + 1) == 413
        write_secrets(tmp_path, "github", OLD, more=f"body_bytes_max = {limit}")
        assert [await deliver(limit + 1), await deliver(limit, name="other"), await deliver(limit, NEW)] == [413, 413, 401]
        assert browser.backend.commands() == 0
        assert await deliver(limit) == 204


@pytest.mark.parametrize(
    ("secrets", "limit", "is_valid"),
    [
        (["k" * 16] * 4, REQUEST_BODY_BYTES_MAX, True),
        (["k" * 16], 1_048_576, True),
        (["k" * 15], 1_048_576, False),
        (["k" * 16] * 5, 1_048_576, False),
        (["k" * 16], REQUEST_BODY_BYTES_MAX - 1, False),
    ],
)
def test_a_table_is_valid_up_to_its_limits(tmp_path: Path, secrets: list[str], limit: int, is_valid: bool) -> None:
    webhooks = WebhookSecrets(write_secrets(tmp_path, "github", *secrets, more=f"body_bytes_max = {limit}"))

    assert (attempt(webhooks.find, "payee", "payments") != "UNAVAILABLE") == is_valid


def test_the_headers_of_svix_are_used_only_without_the_standard_ones(tmp_path: Path) -> None:
    secrets, standard = WebhookSecrets(write_secrets(tmp_path, "standard", OLD)), signed("standard", OLD)
    svix = {name.replace("webhook", "svix"): value for name, value in standard.items()}

    assert verdict(secrets, svix) == verdict(secrets, standard | {"svix-id": "other"}) == "evt_1"


def test_a_rejected_delivery_is_audited_with_its_address(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "cluster.audit")
    steps = HttpEdge(None, None, None).steps(Exchange("/payee/main/-webhook/payments", "POST").scope, BODY)

    assert attempt(next, steps) == "UNAUTHENTICATED"
    assert read_audit_log(caplog) == [{"address": "127.0.0.1", "method": "webhook", "outcome": "UNAUTHENTICATED unknown"}]


@pytest.mark.parametrize(("scheme", "runs"), [("github", 2), ("standard", 3)])
async def test_a_body_runs_again_only_under_a_new_id_that_is_signed(tmp_path: Path, scheme: str, runs: int) -> None:
    async with browsing(webhooks=WebhookSecrets(write_secrets(tmp_path, scheme, OLD))) as browser:
        browser.backend.deploy("payee", inspect.getsource(payee))
        for id, body in (("a", BODY), ("b", BODY), ("c", BODY + b" "), ("a", BODY + b"  ")):
            headers = signed(scheme, OLD, body, int(time.time()), id) | {"ce-source": "other", "x-github-event": id}
            assert (await browser.post("/payee/main/-webhook/payments", body, headers)).status == 204
        payments = browser.backend.node.document(MAIN).instance
        assert len(payments.state()["ran"]) == runs
