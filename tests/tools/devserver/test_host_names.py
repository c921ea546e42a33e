"""Tests that `moot dev` serves a public page at a host name, where the development page and its API do not exist."""

from tests.tools.devserver.login_pages import CLICKS
from tests.tools.devserver.serving import serving


async def test_absolute_paths_lead_to_the_files_of_the_author():
    async with serving(CLICKS) as page:
        host = f"clicks.localhost:{page.port}"
        assert (await page.get("/", host=host)).body == (CLICKS / "static/index.html").read_bytes()
        assert (await page.get("/page.js", host=host)).body == (CLICKS / "static/page.js").read_bytes()
        assert (await page.get("/-/moot.js", host=host)).status == 200
        assert (await page.post("/api/restart", {}, host=host)).status == 404
        assert (await page.post("/api/restart", {}, origin=f"http://{host}")).status == 403
        assert (await page.get("/", host=f"other.localhost:{page.port}")).status == 403
