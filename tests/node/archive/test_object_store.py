"""Tests that directory and S3 object stores give the same guarantees, and that cloud credential lookup is opt-in."""

from __future__ import annotations

import errno
import logging
import os
import sys
import threading
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import boto3
import pytest
from obstore import store as library
from obstore.exceptions import AlreadyExistsError
from typer.testing import CliRunner

from cluster.cli.app import app
from cluster.client import connect
from cluster.errors import ConfigurationInvalid, Unavailable
from cluster.node.archive import object_store
from cluster.node.archive.directory_store import DRAFTS_KEPT_S
from cluster.node.archive.encryption import NO_KEYS, ArchiveKeys, KeyMissing, NotEncrypted
from cluster.node.archive.endpoint import ENDPOINTS, endpoint_of
from cluster.node.archive.mount import MOUNT_FILE
from cluster.node.archive.object_store import Created, ObjectStore
from cluster.node.node import Node
from cluster.shard.archive.names import IDENTITY
from cluster.shard.archive.objects import ObjectGone, seal
from tests.node.core.archiving.store import add, started
from tests.node.membership.founding import a_cluster, comes

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def service():
    """The address of an S3 service with a bucket, on a free port of loopback."""
    from moto.server import ThreadedMotoServer

    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
    server.start()
    serve, lock = server._server.app, threading.Lock()

    def one_at_a_time(*request):  # unlike S3, moto looks whether an object exists and writes it in two steps
        with lock:
            return serve(*request)

    server._server.app = one_at_a_time
    address = "http://{}:{}".format(*server.get_host_and_port())
    urllib.request.urlopen(urllib.request.Request(f"{address}/bucket", b"", method="PUT")).close()
    yield address
    server.stop()


@pytest.fixture(autouse=True)
def keys(monkeypatch):
    """No test finds the keys or services of whoever runs it."""
    names = [name for ways in object_store.KEYS.values() for way in ways for name in way]
    for name in (*names, *ENDPOINTS["s3"], *ENDPOINTS["az"]):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")


@pytest.fixture(params=["folder", "folder without links", "s3"])
def url(request, tmp_path, monkeypatch):
    if request.param == "folder without links":
        monkeypatch.setattr(os, "link", no_links)
    if request.param != "s3":
        monkeypatch.setitem(sys.modules, "obstore.store", None)  # a folder needs no extra
        return str(tmp_path)
    monkeypatch.setenv("AWS_ENDPOINT_URL", request.getfixturevalue("service"))
    return f"s3://bucket/{tmp_path.name}"


def no_links(*names):
    """What SMB and FAT answer."""
    raise PermissionError(errno.EPERM, "Operation not permitted")


def test_an_object_is_created_once_and_never_replaced(url):
    store = ObjectStore(url, "c1")
    assert store.create("log/1", b"first") is Created.NEW
    assert store.create("log/1", b"first") is Created.THERE
    assert store.create("log/1", b"second") is Created.OTHER
    assert store.read("log/1") == b"first"


def test_each_cluster_has_its_own_folder(url):
    for cluster in ("c2", "c1"):
        ObjectStore(url, cluster).create("log/1", cluster.encode())
    assert ObjectStore(url, "").clusters() == ["c1", "c2"]
    assert ObjectStore(url, "c2").read("log/1") == b"c2"


def test_names_are_sorted_and_filtered_by_prefix(url):
    store = ObjectStore(url, "c1")
    for name in ("log/2026-02-01/b", "log/2026-01-31/a", "log/2026-02-01/a", "base/1/end"):
        store.create(name, b"")
    assert store.names("log/2026-02") == ["log/2026-02-01/a", "log/2026-02-01/b"]
    assert store.names("") == ["base/1/end", "log/2026-01-31/a", "log/2026-02-01/a", "log/2026-02-01/b"]
    assert store.names("code/") == []


def test_names_come_in_pages_and_by_folder(url):
    store = ObjectStore(url, "c1")
    for name in ("log/1/b", "log/1/a", "log/2/a", "code/x"):
        store.create(name, b"")
    assert store.folders("log/") == ["log/1/", "log/2/"]
    assert store.folders("log/1/") == store.folders("base/") == []
    assert sorted(name for page in store.pages("log/1/") for name in page) == ["log/1/a", "log/1/b"]


def test_an_object_is_read_in_part_and_deleted(url):
    store = ObjectStore(url, "c1")
    store.create("log/1/a", b"first")
    store.create("log/1/empty", b"")
    assert [store.start("log/1/a", size) for size in (2, 100)] == [b"fi", b"first"]
    assert store.start("log/1/empty", 2) == b""
    assert [store.has(f"log/1/{name}") for name in ("a", "empty", "b")] == [True, True, False]
    for _ in range(2):
        store.delete("log/1/a")
        with pytest.raises(ObjectGone):
            store.start("log/1/a", 2)
    store.delete("log/1/empty")
    assert store.folders("") == [], "a folder goes with its last object"


def test_an_object_that_is_missing_is_named(url):
    with pytest.raises(ObjectGone, match="log/7 is not in the archive"):
        ObjectStore(url, "c1").read("log/7")


def test_an_object_in_a_folder_is_durable_when_it_is_created(tmp_path, monkeypatch):
    """Logs are cut for it. Object stores promise as much by themselves."""
    synced = []
    monkeypatch.setattr(os, "fsync", lambda file: synced.append(os.readlink(f"/proc/self/fd/{file}")))
    ObjectStore(str(tmp_path), "c1").create("log/1", b"x")
    assert synced[1:] == [str(tmp_path / each) for each in ("c1/log/1", "c1/log", "c1", ".")]


@pytest.mark.parametrize("url", ["folder", "folder without links"], indirect=True)
def test_an_object_in_a_folder_gets_its_name_only_when_the_disk_has_its_bytes(url, monkeypatch):
    """Otherwise a power cut or a failed sync leaves a part of it, which looks like the object of another node."""

    def lose(file):
        os.truncate(f"/proc/self/fd/{file}", 0)
        raise OSError(errno.EIO, "Input/output error")

    store = ObjectStore(url, "c1")
    with monkeypatch.context() as failing:
        failing.setattr(os, "fsync", lose)
        with pytest.raises(Unavailable):
            store.create("log/1", b"x")
    assert store.create("log/1", b"x") is Created.NEW


@pytest.mark.parametrize("url", ["s3"], indirect=True)
def test_a_cluster_is_restored_from_a_service_with_paginated_listings(url, tmp_path, monkeypatch):
    """`tests/cli/backup/test_backup.py` has more, from folders."""
    monkeypatch.setenv("MOTO_S3_DEFAULT_MAX_KEYS", "2")
    cluster = "0123456789abcdef" * 2
    _, written, client = started(cluster_id=bytes.fromhex(cluster))
    add(client, written, 3)
    written.run(500)
    for name, body in written.objects.items():
        ObjectStore(url, cluster).create(name, body)

    def moot(*arguments):
        done = CliRunner().invoke(app, ["backup", *arguments])
        assert done.exit_code == 0, done.output
        return done.output

    assert {cluster, "2023-11-14"} <= set(moot("list", url).split())
    assert f"{cluster} is sound: 3 shards" in moot("verify", url)
    assert "has 3 shards up to 2023-11-14" in moot("restore", url, str(tmp_path / "n1"))
    assert ObjectStore(url, cluster).names("restores/") == ["restores/000001"]


# -- encryption ------------------------------------------------------------------------------------------------------


def test_an_encrypted_object_is_recognized_and_read_in_part(url):
    store = ObjectStore(url, "c1", keys=ArchiveKeys([b"1" * 32]))
    assert store.create("log/1", b"first") is Created.NEW
    assert store.create("log/1", b"first") is Created.THERE
    assert store.create("log/1", b"second") is Created.OTHER
    assert store.read("log/1") == store.start("log/1", 10_000) == b"first"
    store.create("log/2", bytes(50_000))
    assert 0 < len(store.start("log/2", 40_000)) < 40_000


def test_the_store_has_nothing_of_an_encrypted_object_but_its_name_and_size(tmp_path):
    ObjectStore(str(tmp_path), "c1", keys=ArchiveKeys([b"1" * 32])).create("log/1", b"dear diary" * 100)
    assert b"dear diary" not in (tmp_path / "c1" / "log" / "1").read_bytes()


def test_what_was_stored_before_encryption_began_counts_only_if_the_keys_accept_it(tmp_path):
    body = seal("c1", 0, None, [b"bundle"])
    ObjectStore(str(tmp_path), "c1").create("code/1", body)
    store = ObjectStore(str(tmp_path), "c1", keys=ArchiveKeys([b"1" * 32]))
    for call in (store.read, lambda name: store.start(name, 20), lambda name: store.create(name, body)):
        with pytest.raises(NotEncrypted):
            call("code/1")
    store = ObjectStore(str(tmp_path), "c1", keys=ArchiveKeys([b"1" * 32], accepts_unencrypted=True))
    assert store.create("code/1", body) is Created.THERE
    assert store.read("code/1") == body


def test_a_node_with_the_wrong_key_fails_before_it_stores_anything(tmp_path):
    first, second, other = [ArchiveKeys(keys) for keys in ([b"1" * 32], [b"2" * 32, b"1" * 32], [b"2" * 32])]
    ObjectStore(str(tmp_path), "c1").check_keys()
    for keys in (first, first, second):
        ObjectStore(str(tmp_path), "c1", keys=keys).check_keys()
    for keys in (other, NO_KEYS):
        with pytest.raises(KeyMissing, match="key is encrypted with key"):
            ObjectStore(str(tmp_path), "c1", keys=keys).check_keys()


# -- failures --------------------------------------------------------------------------------------------------------


def test_a_missing_directory_is_never_created(tmp_path):
    """It may be a disk that is not mounted yet."""
    store = ObjectStore(f"file://{tmp_path}/my%20disk", "c1")
    for call in (lambda: store.create("a", b""), lambda: store.read("a"), lambda: store.names(""), store.clusters):
        with pytest.raises(Unavailable, match="directory does not exist"):
            call()
    (tmp_path / "my disk").mkdir()
    assert store.create("a", b"") is Created.NEW


@pytest.mark.parametrize("folder", ["", "moot"])
def test_an_unmounted_folder_is_not_taken_for_an_empty_archive(tmp_path, monkeypatch, folder):
    mounts = {tmp_path.resolve()}
    monkeypatch.setattr(os.path, "ismount", lambda path: path in mounts or path == path.parent)
    (tmp_path / folder).mkdir(exist_ok=True)
    store = ObjectStore(str(tmp_path / folder), "c1")
    assert not store.has("a")
    mount = mounts.pop()
    for call in (lambda: store.create("a", b""), lambda: store.read("a")):
        with pytest.raises(Unavailable, match="no longer mounted"):
            call()
    mounts.add(mount)
    assert store.create("a", b"") is Created.NEW


@pytest.mark.parametrize("change", ["mounted", "file deleted", "another archive"])
def test_a_node_that_starts_with_its_archive_unmounted_does_not_write_to_it(tmp_path, monkeypatch, change):
    archive, data = tmp_path.resolve() / "nas", tmp_path / "data"
    (archive / "other").mkdir(parents=True)
    data.mkdir()
    mounts = {archive}
    monkeypatch.setattr(os.path, "ismount", lambda path: path in mounts or path == path.parent)

    def started(folder):
        config = SimpleNamespace(archive=str(folder), archive_key_file="", archive_credentials="environment", data_dir=data)
        return Node._object_store(SimpleNamespace(config=config)).of("c1")

    assert not started(archive).has("a")
    mounts.clear()
    with pytest.raises(Unavailable, match=f"no longer mounted.* delete {data / MOUNT_FILE}"):
        started(archive).create("a", b"")
    assert not (archive / "c1").exists()
    if change == "mounted":
        mounts.add(archive)
    elif change == "file deleted":
        (data / MOUNT_FILE).unlink()
    assert started(archive / "other" if change == "another archive" else archive).create("a", b"") is Created.NEW


def test_an_unreadable_folder_is_not_taken_for_an_empty_one(tmp_path):
    (tmp_path / "c1").symlink_to("c1")
    with pytest.raises(Unavailable, match="symbolic links"):
        ObjectStore(str(tmp_path), "c1").names("")


def test_a_name_cannot_leave_its_folder(tmp_path):
    for cluster in ("c1", "c2"):
        ObjectStore(str(tmp_path), cluster).create("a", b"")
    with pytest.raises(Unavailable, match="not a valid object name"):
        ObjectStore(str(tmp_path), "c1").delete("../c2/a")


def test_a_percent_sign_is_literal_in_a_path_and_an_escape_in_a_url(tmp_path):
    for folder in ("a%41", "aA"):
        (tmp_path / folder).mkdir()
    ObjectStore(f"{tmp_path}/a%41", "path").create("a", b"")
    ObjectStore(f"file://{tmp_path}/a%41", "url").create("a", b"")
    assert (tmp_path / "a%41" / "path" / "a").exists()
    assert (tmp_path / "aA" / "url" / "a").exists()


def test_the_error_includes_the_message_of_the_service(service, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", service)
    store = ObjectStore("s3://forgotten/x", "c1")
    for call in (lambda: store.create("a", b""), lambda: store.names("")):
        with pytest.raises(Unavailable) as caught:
            call()
        assert caught.value.message == "s3://forgotten/x: 404 Not Found, NoSuchBucket: The specified bucket does not exist"


def test_one_of_many_writers_creates_an_object(url):
    store = ObjectStore(url, "c1")

    def create(number: int) -> Created:
        while True:
            try:
                return store.create("log/1", b"%d" % number)
            except Unavailable:  # another one creates it
                continue

    with ThreadPoolExecutor(8) as threads:
        made = list(threads.map(create, range(24)))
    assert made.count(Created.NEW) == 1
    assert store.read("log/1") == b"%d" % made.index(Created.NEW)
    assert set(made) == {Created.NEW, Created.OTHER}


def test_an_interrupted_writer_is_reported(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "link", no_links)
    store = ObjectStore(str(tmp_path), "c1")
    store.create("log/1", b"")
    claim = tmp_path / "c1/log/2#0"
    claim.touch()
    with pytest.raises(Unavailable, match=f"delete {claim}"):
        store.create("log/2", b"x")
    assert store.names("") == ["log/1"]
    claim.unlink()
    assert store.create("log/2", b"x") is Created.NEW


def test_the_temporary_file_of_a_killed_writer_is_removed_by_a_later_one(tmp_path, monkeypatch):
    """Nothing lists it, so it would outlive the erasure of what it holds."""
    store = ObjectStore(str(tmp_path), "c1")
    with monkeypatch.context() as killed:
        killed.setattr(os, "link", lambda *names: sys.exit())
        killed.setattr(Path, "unlink", lambda *path, **options: None)
        with pytest.raises(SystemExit):
            store.create("base/7/1", b"a secret")
    (draft,) = [path for path in tmp_path.rglob("*") if path.is_file()]

    store.create("log/1", b"")
    assert draft.exists(), "its writer may still be at work"
    assert store.names("") == ["log/1"]
    written_s = draft.stat().st_mtime - DRAFTS_KEPT_S - 1
    os.utime(draft, (written_s, written_s))
    store.create("log/2", b"")
    assert not draft.exists()


def test_a_subfolder_may_be_on_another_file_system(tmp_path, monkeypatch):
    link = os.link

    def within_a_folder(source, target):
        if source.parent != target.parent:
            raise OSError(errno.EXDEV, "Invalid cross-device link")
        link(source, target)

    monkeypatch.setattr(os, "link", within_a_folder)
    store = ObjectStore(str(tmp_path), "c1")
    assert [store.create("log/1", body) for body in (b"a", b"a", b"b")] == [Created.NEW, Created.THERE, Created.OTHER]
    assert [path.name for path in tmp_path.rglob("*") if path.is_file()] == ["1"]


def test_a_read_only_directory_is_reported_with_the_systemd_unit_line(tmp_path, monkeypatch):
    def refused(*names):
        raise OSError(errno.EROFS, "Read-only file system")

    monkeypatch.setattr(os, "link", refused)
    with pytest.raises(Unavailable, match=r"ReadWritePaths= .*Read-only file system"):
        ObjectStore(str(tmp_path), "c1").create("a", b"")


class _Unconditional(BaseHTTPRequestHandler):
    """Answers like a service that knows no conditional writes."""

    protocol_version = "HTTP/1.1"

    def do_PUT(self):
        self.rfile.read(int(self.headers["content-length"]))
        body = b"<Error><Code>NotImplemented</Code></Error>" if self.headers["if-none-match"] else b""
        self.send_response(501 if body else 200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any) -> None:
        pass


@pytest.mark.parametrize("mode", ["", "disabled"])
def test_a_service_without_conditional_writes_is_named_as_the_cause(monkeypatch, mode):
    with ThreadingHTTPServer(("127.0.0.1", 0), _Unconditional) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{server.server_port}")
        if mode:
            monkeypatch.setenv("AWS_CONDITIONAL_PUT", mode)
        with pytest.raises(Unavailable, match="does not support conditional writes"):
            ObjectStore("s3://bucket/x", "c1").create("a", b"")
        server.shutdown()


def test_a_bucket_that_keeps_deleted_objects_is_detected(service, monkeypatch, tmp_path):
    monkeypatch.setenv("AWS_ENDPOINT_URL", service)
    assert not ObjectStore(str(tmp_path), "c1").probe_deletion("n1")
    buckets = boto3.client("s3", endpoint_url=service, region_name="us-east-1")
    buckets.create_bucket(Bucket="versions")
    for status, keeps in (("", False), ("Enabled", True), ("Suspended", False)):
        if status:
            buckets.put_bucket_versioning(Bucket="versions", VersioningConfiguration={"Status": status})
        store = ObjectStore("s3://versions/x", "c1")
        assert store.probe_deletion("n1") is keeps, status
        assert store.names("") == [], "it leaves nothing that is listed"


@contextmanager
def in_front_of(service, rule=lambda request: None):
    """Yield another endpoint of the service. rule: may return the status, code and message of an error for a request."""
    from moto.server import DomainDispatcherApplication, create_backend_app
    from werkzeug.serving import make_server

    def serve(request, respond):
        if not (error := rule(request)):
            return moto(request, respond)
        request["wsgi.input"].read(int(request.get("CONTENT_LENGTH") or 0))
        respond(error[0], [("Content-Type", "application/xml")])
        return ["<Error><Code>{}</Code><Message>{}</Message></Error>".format(*error[1:]).encode()]

    moto = DomainDispatcherApplication(create_backend_app)  # all instances in a process share their buckets
    server = make_server("127.0.0.1", 0, serve, threaded=True)
    threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
    try:
        yield f"http://127.0.0.1:{server.port}"
    finally:
        server.shutdown()


@pytest.mark.parametrize(
    "message", ["Content-MD5 OR x-amz-checksum- HTTP header is required", "Missing required header: Content-Md5"]
)
def test_a_bucket_with_object_lock_gets_checksums_and_keeps_what_is_deleted(service, monkeypatch, message):
    buckets, bucket, refused = boto3.client("s3", endpoint_url=service, region_name="us-east-1"), f"lock-{len(message)}", []
    buckets.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)

    def needs_checksum(request):
        if request["REQUEST_METHOD"] == "PUT" and "HTTP_X_AMZ_CHECKSUM_SHA256" not in request:
            refused.append(request)
            return "400 Bad Request", "InvalidRequest", message
        return None

    with in_front_of(service, needs_checksum) as endpoint:
        monkeypatch.setenv("AWS_ENDPOINT_URL", endpoint)
        store = ObjectStore(f"s3://{bucket}", "c1")
        assert [store.create("a", body) for body in (b"x", b"x", b"y")] == [Created.NEW, Created.THERE, Created.OTHER]
        store.delete("a")
        assert store.names("") == []
        assert store.create("a", b"y") is Created.NEW
        assert len(refused) == 1
        assert ObjectStore(f"s3://{bucket}", "c1").probe_deletion("n1")


def test_an_object_in_glacier_is_named_with_the_remedy(service, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", service)
    buckets = boto3.client("s3", endpoint_url=service, region_name="us-east-1")
    buckets.put_object(Bucket="bucket", Key="glacier/c1/log/1", Body=b"x", StorageClass="GLACIER")
    store = ObjectStore("s3://bucket/glacier", "c1")
    for call in (store.read, store.has, lambda name: store.start(name, 1)):
        with pytest.raises(Unavailable, match=r"log/1 is in an offline storage class.*lifecycle rule.*InvalidObjectState"):
            call("log/1")


def test_a_node_accepts_an_archive_id_at_only_one_endpoint(service, monkeypatch, tmp_path):
    def started(endpoint, node):
        monkeypatch.setenv("AWS_ENDPOINT_URL", endpoint)
        (tmp_path / node).mkdir(exist_ok=True)
        return ObjectStore("s3://bucket/moved", "", data_dir=tmp_path / node).of("c1")

    def denies_deletion(request):
        return ("403 Forbidden", "AccessDenied", "No") if request["REQUEST_METHOD"] in ("DELETE", "POST") else None

    started(service, "n1").create(IDENTITY, b"old")
    for endpoint, node in ((service, "n1"), (f"{service}/", "n1"), (service, "n2")):
        assert started(endpoint, node).read(IDENTITY) == b"old", "a node without a record is new, or was just upgraded"
    with in_front_of(service, denies_deletion) as other, pytest.raises(Unavailable, match=r"holds a copy.*AccessDenied"):
        started(other, "n1").read(IDENTITY)
    with in_front_of(service) as other:
        assert started(other, "n3").read(IDENTITY) == b"old", "each node may have its own endpoint"
        with pytest.raises(ObjectGone):
            started(other, "n1").read(IDENTITY)
        assert started(other, "n1").create(IDENTITY, b"new") is Created.NEW
        assert [started(other, node).read(IDENTITY) for node in ("n1", "n2", "n1")] == [b"new"] * 3


def test_only_different_services_have_different_endpoints(monkeypatch):
    services = [
        ["AWS_ENDPOINT_URL=", "AWS_ENDPOINT_URL=https://s3.eu-west-1.amazonaws.com", "AZURE_ENDPOINT=https://a.test"],
        ["AWS_ENDPOINT_URL=https://a.test", "AWS_ENDPOINT=http://A.test.:80/", "AWS_ENDPOINT_URL_S3=https://b.a.test:443"],
        ["AWS_ENDPOINT_URL=https://a.test:9000"],
        ["AWS_ENDPOINT_URL=https://a.test/tenant"],
        ["AWS_ENDPOINT_URL=https://a.test:port"],
        ["AWS_ENDPOINT_URL=http://localhost:9000", "AWS_ENDPOINT_URL=http://[::1]:9000"],
        ["az AZURE_STORAGE_ACCOUNT_NAME=one", "az AZURE_STORAGE_ENDPOINT=https://one.blob.core.windows.net/"],
        ["az AZURE_STORAGE_ACCOUNT_NAME=two"],
    ]

    def endpoint(spelling):
        scheme, _, variable = spelling.rpartition(" ")
        with monkeypatch.context() as patched:
            patched.setenv(*variable.split("="))
            return endpoint_of(f"{scheme or 's3'}://b/x")

    found = [set(map(endpoint, spellings)) for spellings in services]
    assert [len(each) for each in found] == [1] * len(services)
    assert len(set().union(*found)) == len(services)


async def test_an_erasure_says_that_the_bucket_keeps_old_versions(service, monkeypatch, tmp_path):
    monkeypatch.setenv("AWS_ENDPOINT_URL", service)
    buckets = boto3.client("s3", endpoint_url=service, region_name="us-east-1")
    buckets.create_bucket(Bucket="erased")
    buckets.put_bucket_versioning(Bucket="erased", VersioningConfiguration={"Status": "Enabled"})
    async with (
        a_cluster(tmp_path, placement="off", archive="s3://erased/x") as (node, _),
        connect(f"127.0.0.1:{node.config.client_port}", principal="ann@acme", call_timeout_ms=60_000) as client,
    ):
        source = b"from cluster import Document, anyone\n\nclass Note(Document):\n    gate = anyone\n"
        await client.admin("DeploySpace", space="note", files=[{"path": "note.py", "content": source}])
        await client.create("note", "a")
        archiver = node.core.archiver
        assert archiver is not None
        await comes(lambda: archiver.deletions.keeps_versions)
        assert (await client.admin("GetStatus")).archive.keeps_versions
        erased = await client.admin("EraseDocument", document={"space": "note", "key": "a"}, reason="#12")
        assert erased.archive_keeps_versions
        assert not erased.archive_clear_ms


def test_a_name_that_conflicts_but_does_not_exist_is_an_error(monkeypatch):
    """S3 answers so when two puts meet and it has taken neither."""

    class Store:
        def put(self, path, body, mode):
            raise AlreadyExistsError("409 Conflict")

        def get(self, path):
            raise FileNotFoundError(path)

    monkeypatch.setattr(library, "from_url", lambda url, **options: Store())
    store = ObjectStore("s3://bucket", "c1")
    with pytest.raises(Unavailable, match="reported a conflict"):
        store.create("a", b"x")


# -- configuration ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "url", ["", "backups", "s3:/bucket", "ftp://host/x", "s3://key:secret@bucket/x", "file://host", "s3://b?x"]
)
def test_an_invalid_archive_is_rejected(url):
    with pytest.raises(ConfigurationInvalid, match=r"not a valid archive location.*/path"):
        ObjectStore(url, "c1")


@pytest.fixture
def opened(monkeypatch):
    """The arguments with which the library is asked for a client. There is none, so nothing can leave."""
    calls = []
    monkeypatch.setattr(library, "from_url", lambda url, **options: calls.append((url, options)))
    return calls


@pytest.mark.parametrize(
    ("url", "named"),
    [
        ("s3://bucket/x", "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
        ("gs://bucket/x", "GOOGLE_APPLICATION_CREDENTIALS, or GOOGLE_SERVICE_ACCOUNT"),
        ("az://container/x", "AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY"),
    ],
)
def test_without_keys_no_client_is_made(url, named, opened, monkeypatch):
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "")
    with pytest.raises(ConfigurationInvalid, match=named):
        ObjectStore(url, "c1")
    assert opened == []


@pytest.mark.parametrize(
    ("url", "way"), [(f"{scheme}://place/x", way) for scheme, ways in object_store.KEYS.items() for way in ways]
)
def test_the_client_gets_the_keys_of_the_environment(url, way, opened, monkeypatch):
    for name in way:
        monkeypatch.setenv(name, f"the {name}")
    ObjectStore(url, "c1")
    [(_, options)] = opened
    assert options["config"].items() >= {(name.lower(), f"the {name}") for name in way}


@pytest.mark.parametrize(
    ("content", "cause"), [(b"```json\n{}\n```", "code fence"), (b"", "empty"), ("{}".encode("utf-16"), "as UTF-8")]
)
def test_a_mistake_in_a_cloud_key_file_is_named(content, cause, tmp_path, monkeypatch):
    (tmp_path / "key.json").write_bytes(content)
    monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", str(tmp_path / "key.json"))
    with pytest.raises(ConfigurationInvalid, match=rf"key\.json.*{cause}"):
        ObjectStore("gs://bucket/x", "c1")


def test_azure_never_prefers_the_machine_to_keys(opened, monkeypatch):
    monkeypatch.setenv("AZURE_CREDENTIAL_TYPE", "managed_identity")
    monkeypatch.setenv("AZURE_STORAGE_ACCOUNT_NAME", "account")
    monkeypatch.setenv("AZURE_STORAGE_ACCOUNT_KEY", "a2V5")
    ObjectStore("az://container/x", "c1")
    assert opened[0][1]["config"]["azure_credential_type"] == "auto"


def test_only_the_setting_leaves_credentials_to_the_machine(opened, monkeypatch):
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    ObjectStore("s3://bucket/x", "c1", "machine")
    assert opened[0][1]["config"] == {"disable_bulk_delete": "true"}


def test_plain_http_is_allowed_only_for_a_service_that_has_such_an_address(opened, monkeypatch):
    ObjectStore("s3://bucket/x", "c1")
    monkeypatch.setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:9000")
    ObjectStore("s3://bucket/x", "c1")
    assert [options["client_options"]["allow_http"] for _, options in opened] == [False, True]


def test_the_library_knows_all_options(monkeypatch):
    """A client sends nothing before it is used."""
    monkeypatch.setenv("AZURE_STORAGE_ACCOUNT_NAME", "account")
    monkeypatch.setenv("AZURE_STORAGE_ACCOUNT_KEY", "a2V5")
    for url in ("s3://bucket/a/b", "az://container/a/b"):
        client = ObjectStore(url, "c1")._remote
        assert client.prefix == "a/b"
        assert {"key", "a2V5"} & set(client.config.values())


def test_a_missing_package_is_named_with_the_command_that_installs_it(monkeypatch):
    monkeypatch.setitem(sys.modules, "obstore.store", None)
    with pytest.raises(ConfigurationInvalid, match="pip install obstore"):
        ObjectStore("s3://bucket/x", "c1")
