"""Tests the real client against services on loopback that are slow or silent, or that deviate from S3."""

import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from cluster.errors import Unavailable
from cluster.node.archive import object_store, paced_uploads
from cluster.node.archive.object_store import Created, ObjectStore
from cluster.node.archive.paced_uploads import MARGIN, RATE_MAX, RATE_MIN, SILENCE_S, Pace

pytestmark = pytest.mark.slow
DENIED = 403, b"<Error><Code>AccessDenied</Code></Error>"


class Service(BaseHTTPRequestHandler):
    """A bucket without DeleteObjects. `server.deviations` replaces the responses to some methods."""

    protocol_version = "HTTP/1.1"

    def serve(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        deviation = self.server.deviations.get(self.command)
        status, content = deviation(self) if deviation else self.usual(body)
        self.send_response(status)
        self.send_header("content-length", len(content))
        self.send_header("etag", '"1"')
        self.end_headers()
        self.server.send(self.wfile, content)

    def usual(self, body):
        objects = self.server.objects
        if self.command == "PUT" and self.path in objects:
            return 412, b""
        if self.command == "PUT":
            objects[self.path] = body
            return 200, b""
        if self.command == "GET" and self.path in objects:
            return 200, objects[self.path]
        if self.command == "DELETE":
            objects.pop(self.path, None)
            return 204, b""
        return (404 if self.command == "GET" else 501), b""

    do_GET = do_PUT = do_POST = do_DELETE = serve

    def log_message(self, *_):
        pass


@pytest.fixture
def service(monkeypatch):
    with ThreadingHTTPServer(("127.0.0.1", 0), Service) as server:
        server.objects, server.deviations, server.ended = {}, {}, threading.Event()
        server.send = lambda stream, content: stream.write(content)
        server.handle_error = lambda *_: None
        for name in ("AWS_ENDPOINT", "AWS_ENDPOINT_URL_S3"):
            monkeypatch.delenv(name, raising=False)
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{server.server_port}")
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
        monkeypatch.setenv("NO_PROXY", "127.0.0.1")
        monkeypatch.setattr(object_store, "RETRIES", {"max_retries": 0})
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.ended.set()
        server.shutdown()


def impatient(monkeypatch, silence_s):
    """Return a client with a shorter timeout."""
    for module in (object_store, paced_uploads):
        monkeypatch.setattr(module, "SILENCE_S", silence_s)
    return ObjectStore("s3://bucket", "c1")


def test_a_download_may_outlast_the_timeout_while_bytes_arrive(service, monkeypatch):
    def trickle(stream, content):
        for at in range(len(content)):
            stream.write(content[at : at + 1])
            time.sleep(0.05)

    ObjectStore("s3://bucket", "c1").create("a", bytes(50))
    service.send = trickle
    assert impatient(monkeypatch, 2.0).read("a") == bytes(50)
    assert object_store.REQUEST["timeout"].days, "the library would otherwise end a long download"


@pytest.mark.parametrize("silence", ["before the response", "within the response"])
def test_a_silent_download_fails(service, monkeypatch, silence):
    ObjectStore("s3://bucket", "c1").create("a", b"content")
    if silence == "before the response":
        service.deviations["GET"] = lambda request: service.ended.wait()
    else:
        service.send = lambda stream, content: stream.write(content[:3]) and service.ended.wait()
    with pytest.raises(Unavailable, match=r"(?i)time"):
        impatient(monkeypatch, 0.1).read("a")


def test_a_silent_upload_fails_and_gets_longer_until_it_succeeds(service, monkeypatch):
    def after_a_download_has_timed_out(request):
        with pytest.raises(Unavailable):
            store.read("a")
        return 200, b""

    store, body = impatient(monkeypatch, 0.05), bytes(1024)
    service.deviations["PUT"] = lambda request: service.ended.wait()
    with pytest.raises(Unavailable, match=r"(?i)time"):
        store.create("a", body)
    assert store.upload_timeout_s(len(body)) == pytest.approx(0.05 * MARGIN)

    body = bytes(60 * 1024)  # this size has twelve seconds
    service.deviations["GET"] = service.deviations["PUT"]
    service.deviations["PUT"] = after_a_download_has_timed_out
    assert store.create("a", body) is Created.NEW


@pytest.mark.parametrize("rate", [RATE_MIN, 5_000, RATE_MAX, 10**9])
@pytest.mark.parametrize("size", [1, 100_000, 32 << 20])
def test_an_upload_of_any_size_succeeds_over_any_link_within_four_attempts(size, rate):
    pace = Pace()
    for _ in range(3):
        if (timeout_s := pace.timeout_s(size)) < size / rate:
            pace.record(size, timeout_s)
    assert pace.timeout_s(size) >= size / rate
    pace.record(size, size / rate)
    assert size / rate <= pace.timeout_s(size) <= max(SILENCE_S, size / RATE_MAX, MARGIN * size / rate) + 1
    assert pace.timeout_s(1_000) == SILENCE_S


def test_a_service_without_bulk_deletion_deletes(service):
    store = ObjectStore("s3://bucket", "c1")
    store.create("a", b"x")
    store.delete("a")
    assert store.probe_deletion("n1") is False
    assert not service.objects


@pytest.mark.parametrize(("response", "why"), [(DENIED, "403 Forbidden, AccessDenied"), ((204, b""), "but still has it")])
def test_the_probe_fails_until_the_service_deletes_and_leaves_one_object(service, response, why):
    store = ObjectStore("s3://bucket", "c1")
    service.deviations["DELETE"] = lambda request: response
    for _ in range(2):
        with pytest.raises(Unavailable, match=why):
            store.probe_deletion("n1")
    assert len(service.objects) == 1
    service.deviations.clear()
    assert store.probe_deletion("n1") is False
    assert not service.objects


def test_a_retention_policy_counts_as_keeping_deleted_objects(service):
    service.deviations["DELETE"] = lambda request: (403, b"<Error><Code>RetentionPolicyNotMet</Code></Error>")
    assert ObjectStore("s3://bucket", "c1").probe_deletion("n1") is True


def test_a_service_that_ignores_conditional_writes_is_refused(service):
    store = ObjectStore("s3://bucket", "c1")
    for _ in range(2):
        store.check_conditional_writes()
    service.deviations["PUT"] = lambda request: (200, b"")
    with pytest.raises(Unavailable, match="does not support conditional writes"):
        store.check_conditional_writes()
