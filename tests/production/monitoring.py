"""A Prometheus server with the configuration and the alert rules of deploy/monitoring."""

import json
import shutil
import time
from contextlib import closing
from datetime import datetime
from http.client import HTTPConnection

from tests.cli.terminal import until
from tests.manual.pages import ROOT
from tests.production.machines import PATIENCE_S, Machine


class Prometheus:
    def __init__(self, machine: Machine) -> None:
        self._machine = machine

    def start(self) -> None:
        source, folder = ROOT / "deploy/monitoring", self._machine.folder
        shutil.copy(source / "alerts.yaml", folder)
        (folder / "prometheus.yml").write_text(
            (source / "prometheus.yml").read_text().replace("scrape_interval: 15s", "scrape_interval: 3s")
        )
        self._machine.start("prometheus --config.file prometheus.yml --storage.tsdb.path data")
        self._machine.await_log("Server is ready")

    def check_scrapes(self, members: list[Machine]) -> None:
        """Check that a new scrape of each member succeeds."""
        now = time.time()
        wanted = {f"{member.address}:7400" for member in members}
        failed_setup = [line for line in self._machine.log().splitlines() if "error creating" in line.lower()]
        assert not failed_setup, failed_setup[0]
        until(lambda: self._errors_since(now), lambda errors: all(errors.get(each) == "" for each in wanted), PATIENCE_S)

    def _errors_since(self, start_s: float) -> dict[str, str]:
        """The error of each target that was scraped after a time. It is empty if the scrape succeeded."""
        with closing(HTTPConnection(self._machine.address, 9090, timeout=PATIENCE_S)) as connection:
            connection.request("GET", "/api/v1/targets")
            targets = json.load(connection.getresponse())["data"]["activeTargets"]
        return {
            each["labels"]["instance"]: each["lastError"]
            for each in targets
            if datetime.fromisoformat(each["lastScrape"]).timestamp() > start_s
        }
