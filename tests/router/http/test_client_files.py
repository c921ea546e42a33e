"""Tests for the browser client as nodes serve it: it is small, built from its modules, and readable in a debugger."""

from __future__ import annotations

import gzip
import json
import re
import shutil
import subprocess
from pathlib import Path
from urllib.parse import urljoin

import pytest

from tests.router.http_serving import browsing
from tests.router.javascript import SERVED, STATIC

COMPRESSED_BYTES_MAX = 15_700
"""Every page waits for it."""


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("npm") is None, reason="npm is not installed; this test builds the client again")
def test_the_client_script_is_built_from_the_modules(tmp_path: Path) -> None:
    for name in ("package.json", "package-lock.json"):
        shutil.copy(STATIC / name, tmp_path)
    shutil.copytree(STATIC / "moot", tmp_path / "moot")
    for command in ("ci --ignore-scripts --no-audit --no-fund --prefer-offline", "run build"):
        subprocess.run(["npm", *command.split()], cwd=tmp_path, check=True, capture_output=True)
    for name in (built.name for built in STATIC.glob("*.min.js*")):
        assert (tmp_path / name).read_bytes() == (STATIC / name).read_bytes(), "run `make client`"


def test_no_separately_loaded_module_uses_a_member_that_the_build_shortens() -> None:
    """Each script gets its own short names, so such a member would be undefined."""
    (shortened,) = re.findall(r"--mangle-props=(\S+\$)", (STATIC / "package.json").read_text())
    for script in ("files", "login", "offline"):
        sources = json.loads((STATIC / f"{script}.min.js.map").read_text())["sources"]
        code = re.sub(r"(?s:/\*.*?\*/)|//.*|\".*?\"|`.*?`", "", "".join((STATIC / source).read_text() for source in sources))
        assert [name for name in re.findall(r"(?:\.|[{,] )(\w+)", code) if re.match(shortened, name)] == [], script


async def test_the_client_script_is_sent_compressed_and_only_if_modified() -> None:
    async with browsing() as browser:
        asked = {"accept-encoding": "gzip, deflate, br"}
        sent = await browser.get("/-/moot.js", asked)
        assert sent.headers["content-encoding"] == "gzip"
        assert gzip.decompress(sent.body) == SERVED.read_bytes()
        assert len(sent.body) < COMPRESSED_BYTES_MAX
        assert (await browser.get("/-/moot.js", {**asked, "if-none-match": sent.headers["etag"]})).status == 304
        plain = await browser.get("/-/moot.js")
        assert (plain.body, plain.headers["cache-control"]) == (SERVED.read_bytes(), "no-cache")
        assert (await browser.get("/-/moot.js", {"accept-encoding": "gzip;q=0"})).body == plain.body
        version = plain.headers["etag"].strip('"')
        for wanted, kept in ((version, True), (sent.headers["etag"].strip('"'), True), ("older", False)):
            named = await browser.get(f"/-/moot.js?v={wanted}", asked)
            assert ("immutable" in named.headers["cache-control"], named.body) == (kept, sent.body)


async def test_a_debugger_finds_the_modules() -> None:
    async with browsing() as browser:
        script = (await browser.get("/-/moot.js")).body.decode()
        place = urljoin("/-/moot.js", script.rpartition("//# sourceMappingURL=")[2].strip())
        sources = json.loads((await browser.get(place)).body)["sources"]
        assert "moot/moot.js" in sources
        for source in sources:
            assert (await browser.get(urljoin(place, source))).body == (STATIC / source).read_bytes()


async def test_a_favicon_request_causes_no_browser_error() -> None:
    async with browsing() as browser:
        assert (await browser.get("/favicon.ico")).status == 204
