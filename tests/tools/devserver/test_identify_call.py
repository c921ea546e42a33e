"""Tests the call `identify` of the JSON API of `moot dev`."""

import shutil

from tests.chaos.authored import club
from tests.tools.devserver.serving import serving


async def test_a_denied_user_joins_with_the_right_claims(tmp_path):
    async with serving(shutil.copy(club.__file__, tmp_path / "club.py")) as page:

        async def status(who, kind, channel="", **parameters):
            body = {"as": who, "space": "clubs", "key": "main", "kind": kind, "channel": channel, "parameters": parameters}
            return (await page.post("/api/send", body)).status

        assert await status("ann@test", "create") == 200
        assert await status("bob", "identify", email="bob@example.com") == 403
        assert await status("bob", "identify", mail="bob@example.com") == 400
        assert await status("bob", "send", "start", key="final") == 403
        assert await status("bob", "identify", email="Bob@example.com", groups=["players"]) == 200
        assert await status("bob", "send", "start", key="final") == 200
