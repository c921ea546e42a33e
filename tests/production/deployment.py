"""A production site, and the operator's procedures for its application, users and credentials."""

import json
import shutil
import socket
import ssl
import time
from pathlib import Path

from tests.cli.terminal import until
from tests.deploy.files import unit
from tests.end_to_end.hosts import Hosts
from tests.production.certificates import Authority
from tests.production.machines import BALANCER, HERE, NUMBERS, PATIENCE_S, PROVIDER, Machine
from tests.production.manual import DEPLOYING, METRICS, SECURITY, WORKERS, block, command
from tests.production.monitoring import Prometheus
from tests.production.nodes import Nodes

ORIGINS = {"router": f"https://{BALANCER}", "members": f"https://{BALANCER}:7400"}
TOKEN_URL = f"https://{PROVIDER}/id-token"


class Site:
    def __init__(self, hosts: Hosts, folder: Path) -> None:
        self.folder = folder
        self.machines = {name: Machine(hosts, name, folder) for name in NUMBERS}
        self.laptop, self.worker = self.machines["laptop"], self.machines["worker"]
        self.authority = Authority(folder)
        self.nodes = Nodes(self.machines)
        self.prometheus = Prometheus(self.machines["prometheus"])
        self.auditor_token = ""

    def deploy(self) -> None:
        """Create the cluster, and start a backend whose context file is older than the site's certificate."""
        shutil.copytree(HERE / "node_modules", self.folder / "node_modules", symlinks=True)
        shutil.copytree(HERE / "programs", self.folder / "programs")
        shutil.copytree(HERE / "project", self.worker.folder, dirs_exist_ok=True)
        self.laptop.run("moot npm-package ../node_modules/moot-client")

        self.nodes.create()
        self.nodes.operate("moot space deploy --check notes ../worker/notes")
        self.nodes.operate("moot space deploy notes ../worker/notes")
        self.nodes.operate(command(DEPLOYING, "moot --node-data n1 authority add"))
        self._issue_direct_context()
        self.machines["python"].start("python ../programs/writer.py alice.toml")

    def follow_checklist(self) -> None:
        self.authority.issue(BALANCER)
        self.nodes.add_certificate_and_backup()
        self.nodes.add_router_and_balancer()
        self._add_single_sign_on()

        for line in (*block(WORKERS, "moot access grant"), *block(METRICS, "moot access grant")):
            if not line.startswith("moot token create"):
                self.nodes.operate(line)
        self._issue_other_tokens()

        self.prometheus.start()
        start = unit("moot-worker@.service")["Service"]["ExecStart"]
        self.worker.environment["CREDENTIALS_DIRECTORY"] = str(self.worker.folder)
        self.worker.start(start.removeprefix("/srv/%i-venv/bin/").replace("%i", "notes"))
        self.machines["nodejs"].start(f"node ../programs/writer.mjs {ORIGINS['members']} {TOKEN_URL}")

    def renew_certificate(self) -> None:
        """Replace the files, and wait until every node presents the new certificate without a restart."""
        renewed = self.authority.issue(BALANCER)
        for machine in (*self.nodes.members, self.nodes.router):
            machine.await_log("using the renewed certificate")
            assert self._certificate_of(machine) == renewed, f"{machine.name} still presents the old certificate"

    def revoke_tokens(self) -> None:
        """Revoke the tokens that the cluster has issued, so that only clients with renewed ones can work."""
        revoke = command(WORKERS, "moot token revoke")
        for user in ("notes-worker@service", "prometheus@tools", "alice@friends"):
            self.nodes.operate(revoke.replace("notes-worker@service", user))

        def try_new_token() -> str:
            token = self.nodes.operate("moot token create alice@friends --ttl 1h").strip()
            request = f"-H 'authorization: Bearer {token}' {ORIGINS['members']}/notes/python/entries"
            return self.laptop.run(f"curl -sS -o /dev/null -w '%{{http_code}}' {request}")

        # A revocation also covers the tokens of the next few seconds.
        until(try_new_token, lambda status: status == "200", PATIENCE_S)

    def renew_tokens(self) -> None:
        self._issue_direct_context()
        self._issue_other_tokens()
        self.worker.restart()
        self.machines["python"].restart()

    def await_backup(self) -> None:
        """Wait until the archive has every command that was acknowledged before this call."""
        start = time.monotonic()

        def is_archived() -> bool:
            waited_ms = (time.monotonic() - start) * 1000
            archive = json.loads(self.nodes.operate("moot status --wait-healthy --json"))["archive"]
            return archive["complete"] and archive["lag_ms"] < waited_ms

        until(is_archived, timeout_s=PATIENCE_S)

    def _add_single_sign_on(self) -> None:
        self.authority.issue(PROVIDER)
        issuer, provider = f"https://{PROVIDER}", self.machines[PROVIDER]
        provider.start(
            f"node ../programs/provider.mjs {issuer} ../{PROVIDER}.pem ../{PROVIDER}.key {' '.join(ORIGINS.values())}"
        )
        provider.await_log("listening")

        add = command(SECURITY, "moot authority add acme --issuer").split()
        for option, value in (("--issuer", issuer), ("--audience", "notes"), ("--spaces", "notes")):
            add[add.index(option) + 1] = value
        self.nodes.operate(f"{' '.join(add)} --client-id notes")

        (self.laptop.folder / "get-token").write_text(f"#!/bin/sh\nexec curl -fsS {TOKEN_URL}\n")
        (self.laptop.folder / "get-token").chmod(0o755)
        self.laptop.run(
            command(SECURITY, "moot context add prod --address").replace("prod", "sso").replace("n1.example", BALANCER)
        )

    def _issue_direct_context(self) -> None:
        self._issue_context("direct", command(DEPLOYING, "moot --node-data n1 token create"))
        self.laptop.send("alice.toml", self.machines["python"])

    def _issue_other_tokens(self) -> None:
        self.auditor_token = self.nodes.operate("moot token create auditor@friends --ttl 1d").strip()
        self._issue_context("balanced", f"{command(DEPLOYING, 'moot token create alice@friends')} --trust site --force")
        for page, machine in ((WORKERS, self.worker), (METRICS, self.machines["prometheus"])):
            for line in block(page, "moot access grant"):
                if line.startswith("moot token create"):
                    self.nodes.operate(line)
                    self.nodes.console.send(line.split()[-1], machine)

    def _issue_context(self, name: str, line: str) -> None:
        self.nodes.operate(line)
        self.nodes.console.send("alice.toml", self.laptop)
        self.laptop.run(command(DEPLOYING, "moot context add prod").replace("prod", name) + " --force")

    def _certificate_of(self, machine: Machine) -> str:
        context = ssl.create_default_context(cafile=self.folder / "root.pem")
        with (
            socket.create_connection((machine.address, 7400), PATIENCE_S) as plain,
            context.wrap_socket(plain, server_hostname=BALANCER) as secured,
        ):
            return ssl.DER_cert_to_PEM_cert(secured.getpeercert(binary_form=True))
