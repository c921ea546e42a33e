"""A stand-in for the scheduler and the kubelet, which runs the pods that a real controller creates as nodes on loopback."""

import asyncio
import shutil
import sys
from pathlib import Path

from tests.deploy.files import instructions

PODS = "/api/v1/namespaces/default/pods"
KUBECTL = """\
#!/bin/bash
[ "$1" = exec ] || exec {kubectl} "$@"
arguments=("${{@:4}}")
PATH={programs}:$PATH exec "${{arguments[@]/"{data}"/{volumes}/data-$2}}"
"""


class Kubelet:
    """The pods of a control plane, kept in step with the processes of a `StatefulSet`.

    down: the ordinals whose containers do not run.
    ready: the UID of each ready pod, by ordinal.
    terminated: each pod that Kubernetes has terminated, with the ordinals of the other pods that were ready at that time.
    """

    def __init__(self, control_plane, pods):
        self._api = control_plane
        self._pods = pods
        self._running = set()
        self.down = set()
        self.ready = {}
        self.terminated = []

    def write_kubectl(self, folder):
        """Create a kubectl that runs `exec` on this machine, with the pod's volume, and is otherwise the real one."""
        (data,) = instructions("VOLUME")
        places = {"programs": Path(sys.executable).parent, "volumes": self._pods.volume(0).parent}
        (folder / "kubectl").write_text(KUBECTL.format(kubectl=shutil.which("kubectl"), data=data, **places))
        (folder / "kubectl").chmod(0o755)

    async def sync(self):
        """Start, stop and probe each pod once."""
        for pod in self._api.request("GET", PODS)["items"]:
            name = pod["metadata"]["name"]
            ordinal = int(name.removeprefix("moot-"))
            if "deletionTimestamp" in pod["metadata"]:
                self.ready.pop(ordinal, None)
                self.terminated.append((ordinal, set(self.ready)))
                self._stop(ordinal)
                self._api.request("DELETE", f"{PODS}/{name}", {"gracePeriodSeconds": 0})
            elif "nodeName" not in pod["spec"]:
                self._api.request("POST", f"{PODS}/{name}/binding", {"metadata": {"name": name}, "target": {"name": name}})
            else:
                await self._run(ordinal, pod)
        await asyncio.sleep(0.5)

    async def _run(self, ordinal, pod):
        uid = pod["metadata"]["uid"]
        if ordinal in self.down:
            self._stop(ordinal)
        elif ordinal not in self._running:
            self._running.add(ordinal)
            self._pods.start_pod(ordinal, uid)

        is_ready = ordinal in self._running and await self._pods.is_ready(ordinal)
        self.ready.pop(ordinal, None)
        if is_ready:
            self.ready[ordinal] = uid
        condition = {"type": "Ready", "status": str(is_ready)}
        if not any(condition.items() <= each.items() for each in pod["status"].get("conditions", ())):
            status = {"phase": "Running", "conditions": [condition]}
            self._api.request("PATCH", f"{PODS}/{pod['metadata']['name']}/status", {"status": status})

    def _stop(self, ordinal):
        if ordinal in self._running:
            self._running.remove(ordinal)
            self._pods.delete_pod(ordinal)
