"""The StatefulSet of kubernetes.yaml as processes on loopback, with the real command, environment and readiness probe."""

import asyncio
import json
import re
import shutil
import subprocess
import sys
from uuid import uuid4

from chaos.live.processes import until
from cluster import health
from cluster.tools.local.ports import choose_ports
from tests.cli.terminal import environment, moot
from tests.deploy.files import DEPLOY, environment_of_pod, instructions, pod

PODS_MAX = 5
WITHIN_S = 180
HASTE = {"MOOT_PLACEMENT_WARM_UP_MS": "1000", "MOOT_PLACEMENT_BALANCE_AFTER_MS": "1000", "MOOT_SHUTDOWN_DELAY_MS": "0"}


class StatefulSet:
    """The pods, by ordinal. Each has its own ports in place of a DNS name, and a directory in place of a volume."""

    def __init__(self, folder, zones):
        self._folder = folder
        self._zones = zones
        self._ports = choose_ports(PODS_MAX, 3)
        self._uids = {}
        self._containers = {}
        (folder / "moot.secrets").write_text(moot("secrets", "create", cwd=folder).out)

    def close(self):
        for ordinal in list(self._containers):
            self.delete_pod(ordinal)

    def volume(self, ordinal):
        return self._folder / f"data-moot-{ordinal}"

    def node_of(self, ordinal):
        return json.loads((self.volume(ordinal) / "IDENTITY").read_text())["node_id"]

    def log(self, ordinal):
        return (self._folder / f"{self._uids[ordinal]}.log").read_text()

    async def create_pods(self, *ordinals):
        for ordinal in ordinals:
            self.start_pod(ordinal, str(uuid4()))
        for ordinal in ordinals:
            await until(lambda ordinal=ordinal: self.is_ready(ordinal), f"moot-{ordinal} is ready", WITHIN_S)

    def start_pod(self, ordinal, uid):
        self._uids[ordinal] = uid
        self.start_container(ordinal)

    def delete_pod(self, ordinal):
        container = self._containers.pop(ordinal)
        container.kill()
        container.wait()

    def delete_volume(self, ordinal):
        shutil.rmtree(self.volume(ordinal))

    def start_container(self, ordinal):
        (arguments,) = instructions("CMD")
        arguments = json.loads(arguments.replace("/etc/moot", str(DEPLOY)))
        self.volume(ordinal).mkdir(exist_ok=True)
        with (self._folder / f"{self._uids[ordinal]}.log").open("w") as log:
            command = [sys.executable, "-m", "moot", *arguments]
            self._containers[ordinal] = subprocess.Popen(command, env=self._environment(ordinal), stdout=log, stderr=log)

    async def wait_for_exit(self, ordinal):
        """Return the last container's log, once it has ended."""
        await asyncio.to_thread(self._containers[ordinal].wait, WITHIN_S)
        return self.log(ordinal)

    async def run(self, *arguments, ordinal=0):
        """Run a command as `kubectl exec` does."""
        return await asyncio.to_thread(moot, "--node-data", str(self.volume(ordinal)), *arguments, cwd=self._folder)

    def _environment(self, ordinal):
        def on_loopback(listed):
            return ":".join(map(str, ("127.0.0.1", *self._ports[int(listed[1])])))

        zone = self._zones[ordinal]
        variables = environment_of_pod(f"moot-{ordinal}", uid=self._uids[ordinal], zone=zone, machine=f"machine-{ordinal}")
        variables["MOOT_INITIAL_NODES"] = re.sub(
            r"moot-(\d)\.moot:7400:7401:7402", on_loopback, variables["MOOT_INITIAL_NODES"]
        )
        variables["MOOT_HOST"] = variables["MOOT_ADVERTISE"] = "127.0.0.1"
        variables["MOOT_DATA_DIR"] = str(self.volume(ordinal))
        variables["MOOT_SECRETS_FILE"] = str(self._folder / "moot.secrets")
        for name, port in zip(("CLIENT", "PEER", "GOSSIP"), self._ports[ordinal], strict=True):
            variables[f"MOOT_{name}_PORT"] = str(port)
        return environment(**variables, **HASTE)

    async def is_ready(self, ordinal):
        assert self._containers[ordinal].poll() is None, self.log(ordinal)
        path = pod()["containers"][0]["readinessProbe"]["httpGet"]["path"]
        return not await asyncio.to_thread(health.check, f"127.0.0.1:{self._ports[ordinal][0]}", path)
