"""Helpers for the pages of a deployed project."""

from __future__ import annotations

from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import urlsplit

from tests.cli.terminal import until
from tests.tools.devserver.browser import Tab

FITS_THE_SCREEN = "document.documentElement.scrollWidth <= innerWidth"
ASKS_BEFORE_CLOSING = "!dispatchEvent(new Event('beforeunload', { cancelable: true }))"


def wait_for_page(url: str) -> None:
    """Deployments do not wait for routers."""
    address = urlsplit(url)

    def status() -> int:
        with closing(HTTPConnection("127.0.0.1", address.port, timeout=30)) as connection:
            connection.request("GET", "/", headers={"Host": address.netloc})
            return connection.getresponse().status

    until(status, lambda found: found == 200)


async def click(tab: Tab, label: str) -> None:
    button = f"[...document.querySelectorAll('button:enabled')].find((each) => each.textContent.includes('{label}'))"
    await tab.until(f"({button}.click(), true)")


async def set_offline(tab: Tab, is_offline: bool) -> None:
    """Cut or restore the network of one tab. The emulation spares open WebSockets, so they close at their next use."""
    await tab.run("""{
      const send = (window.realSend ??= WebSocket.prototype.send);
      WebSocket.prototype.send = function (data) { navigator.onLine ? send.call(this, data) : this.close(); };
    }""")
    await tab.call("Network.enable")
    await tab.call(
        "Network.emulateNetworkConditions", offline=is_offline, latency=0, downloadThroughput=-1, uploadThroughput=-1
    )
    await tab.until("!navigator.onLine" if is_offline else "navigator.onLine")


async def use_phone(tab: Tab) -> None:
    await tab.call("Emulation.setDeviceMetricsOverride", width=390, height=844, deviceScaleFactor=1, mobile=False)
