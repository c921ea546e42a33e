"""Tests for the conformance of a node's static files to RFC 9110, with curl over HTTP/1.1 and HTTP/2."""

from __future__ import annotations

import asyncio
import gzip
import io
import subprocess
from collections.abc import AsyncIterator
from dataclasses import dataclass
from email.utils import parsedate
from http.client import HTTPMessage, parse_headers

import pytest
import pytest_asyncio

from chaos.live.processes import LiveCluster, until
from cluster.documents.deploy.bundle import from_path
from tests.foreign.commands import needs

pytestmark = [pytest.mark.extended, needs("curl")]

HOST = "shop.localhost"
SHOP = """
from moot import Document, Principal, anyone, read

class Shop(Document, page="static/index.html", on_missing="create"):
    gate = anyone

    @read.http("/customer")
    def customer(self, who: Principal) -> str:
        return str(who)
"""
PAGE, SCRIPT, VIDEO = "/", "/assets/main-Dk3v9QxZ.js", "/tour.mp4"
CONTENTS = {
    PAGE: b"<!doctype html>" + b"".join(b"<li>item %d" % number for number in range(300)),
    SCRIPT: b"".join(b"stock.push(%d);\n" % number for number in range(6000)),
    VIDEO: bytes(range(251)) * 2000,
    "/help/": b"<!doctype html>help",
    "/blank.txt": b"",
}
each_kind = pytest.mark.parametrize("path", [PAGE, SCRIPT, VIDEO])


@dataclass
class Response:
    status: int
    headers: HTTPMessage
    body: bytes


@dataclass
class Curl:
    """A client of the site that uses one version of HTTP. A protocol error fails the test."""

    address: str
    version: str

    def __call__(self, path: str, *options: str, **headers: str) -> Response:
        command = ["curl", "--silent", "--show-error", "--include", "--noproxy", "*", self.version, *options]
        for name, value in {"host": HOST, **headers}.items():
            command += ["--header", f"{name.replace('_', '-')}: {value}"]
        output = io.BytesIO(subprocess.check_output([*command, f"http://{self.address}{path}"], timeout=60))
        return Response(int(output.readline().split()[1]), parse_headers(output), output.read())


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def address(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[str]:
    source = tmp_path_factory.mktemp("shop")
    (source / "__init__.py").write_text(SHOP)
    for path, content in CONTENTS.items():
        file = source / (f"static{path}index.html" if path.endswith("/") else f"static{path}")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content)
    async with LiveCluster(tmp_path_factory.mktemp("node") / "cluster", nodes=1, shards=1) as live:
        await live.deploy("shop", source)
        async with live.client() as client:
            await client.admin("DeploySpace", space="shop", bundle=from_path(source).encode(), hosts=[HOST])
        curl = Curl(live.addresses[0], "--http1.1")
        await until(lambda: asyncio.to_thread(lambda: curl(SCRIPT).status == 200), f"the node serves {HOST}")
        yield curl.address


@pytest.fixture(params=["http1.1", "http2-prior-knowledge"])
def curl(address: str, request: pytest.FixtureRequest) -> Curl:
    return Curl(address, f"--{request.param}")


@pytest.mark.parametrize("path", CONTENTS)
def test_get_returns_a_file_and_head_describes_it(curl: Curl, path: str) -> None:
    got, head = curl(path), curl(path, "--head")
    assert (got.status, got.body) == (200, CONTENTS[path])
    assert parsedate(got.headers["date"])
    assert (head.status, head.headers["etag"]) == (200, got.headers["etag"])
    assert head.headers["content-length"] in (None, str(len(got.body)))


@pytest.mark.parametrize("path", [PAGE, SCRIPT, "/-/moot.js"])
def test_text_is_compressed_only_for_clients_that_accept_it(curl: Curl, path: str) -> None:
    compressed, plain = curl(path, accept_encoding="gzip"), curl(path, accept_encoding="gzip;q=0")
    assert (compressed.headers["content-encoding"], plain.headers["content-encoding"]) == ("gzip", None)
    assert gzip.decompress(compressed.body) == plain.body
    assert "accept-encoding" in ",".join(compressed.headers.get_all("vary", [])).lower()


@each_kind
@pytest.mark.parametrize("encoding", ["identity", "gzip"])
def test_only_a_current_tag_validates_a_cached_copy(curl: Curl, path: str, encoding: str) -> None:
    tag = curl(path, accept_encoding=encoding).headers["etag"]
    assert curl(path, accept_encoding=encoding, if_none_match=f'"stale", {tag}').status == 304
    assert curl(path, accept_encoding=encoding, if_none_match='"stale"').status == 200


@each_kind
def test_a_range_selects_its_bytes(curl: Curl, path: str) -> None:
    size = len(CONTENTS[path])
    for wanted, first, last in [("100-149", 100, 149), ("100-", 100, size - 1), ("-30", size - 30, size - 1)]:
        part = curl(path, range=f"bytes={wanted}")
        assert (part.status, part.body) == (206, CONTENTS[path][first : last + 1])
        assert part.headers["content-range"] == f"bytes {first}-{last}/{size}"
    assert curl(path, range=f"bytes={size}-").status == 416


@each_kind
def test_a_download_does_not_resume_in_another_version(curl: Curl, path: str) -> None:
    whole = curl(path, range="bytes=100-", if_range='"stale"')
    assert (whole.status, whole.body) == (200, CONTENTS[path])
    assert curl(path, range="bytes=100-", if_match='"stale"').status == 412


@pytest.mark.parametrize("method", ["--get", "--head"])
def test_error_responses_are_well_formed(curl: Curl, method: str) -> None:
    assert curl("/assets/missing-Dk3v9QxZ.js", method).status == 404
    assert curl(PAGE, method, origin="https://elsewhere.example").status == 403


def test_a_directory_redirects_to_its_path_with_a_slash(curl: Curl) -> None:
    assert curl("/help").headers["location"].endswith("/help/")


def test_each_user_gets_their_own_response_from_a_route(curl: Curl) -> None:
    for user in ("nadia@acme", "omar@acme"):
        assert user.encode() in curl("/shop/main/customer", moot_principal=user).body
