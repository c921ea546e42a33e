"""Tests of kubernetes.yaml and its update script against a real API server and controller manager, with real nodes."""

import os
import signal
import subprocess
from contextlib import closing, contextmanager, suppress

import pytest
import yaml

from chaos.live.processes import until
from tests.deploy.control_plane import ControlPlane
from tests.deploy.files import DEPLOY, manifest
from tests.deploy.kubelet import PODS, Kubelet
from tests.deploy.stateful_set import WITHIN_S, StatefulSet

pytestmark = pytest.mark.extended

ALL = {0, 1, 2}


@pytest.fixture
async def kubernetes(tmp_path):
    with closing(ControlPlane(tmp_path)) as control_plane:
        await control_plane.start()
        yield control_plane


@pytest.fixture
def kubelet(kubernetes, tmp_path):
    with closing(StatefulSet(tmp_path, [""] * len(ALL))) as pods:
        yield Kubelet(kubernetes, pods)


async def run_until(kubelet, condition, what):
    async def holds():
        await kubelet.sync()
        return condition()

    await until(holds, what, 3 * WITHIN_S)


@contextmanager
def updating(kubernetes, kubelet, log):
    """Run the update script in the background."""
    kubelet.write_kubectl(log.parent)
    environment = {**kubernetes.environment, "PATH": f"{log.parent}:{os.environ['PATH']}"}
    with log.open("w") as output:
        command = [DEPLOY / "kubernetes-update.sh"]
        script = subprocess.Popen(command, env=environment, stdout=output, stderr=output, start_new_session=True)
    try:
        yield script
    finally:
        with suppress(ProcessLookupError):
            os.killpg(script.pid, signal.SIGKILL)
        script.wait()


def allowed_disruptions(kubernetes):
    budget = kubernetes.request("GET", "/apis/policy/v1/namespaces/default/poddisruptionbudgets/moot")
    return budget["status"]["disruptionsAllowed"]


async def test_pods_start_together_and_an_update_never_stops_a_second_one(kubernetes, kubelet, tmp_path):
    rolling = manifest("StatefulSet")  # as releases up to 0.8.0 created it
    del rolling["spec"]["updateStrategy"]
    rolling["spec"]["template"]["spec"]["containers"][0]["image"] = "moot:older"
    kubernetes.kubectl("apply", "--filename=-", stdin=yaml.dump_all([rolling, manifest("PodDisruptionBudget")]))
    await run_until(kubelet, lambda: kubelet.ready.keys() == ALL and allowed_disruptions(kubernetes), "the first start ends")
    old = set(kubelet.ready.values())

    kubelet.down = {1}
    await run_until(kubelet, lambda: not allowed_disruptions(kubernetes), "Kubernetes knows that a pod is down")
    kubernetes.kubectl("apply", f"--filename={DEPLOY / 'kubernetes.yaml'}")
    log = tmp_path / "update.log"
    with updating(kubernetes, kubelet, log) as script:
        await run_until(kubelet, lambda: "waiting" in log.read_text() or script.poll() is not None, "the update waits")
        await kubelet.sync()
        assert kubelet.terminated == []
        kubelet.down = set()
        await run_until(kubelet, lambda: script.poll() is not None, "the update ends")
    assert script.returncode == 0, log.read_text()
    assert kubelet.terminated == [(ordinal, ALL - {ordinal}) for ordinal in sorted(ALL)]
    assert old.isdisjoint(kubelet.ready.values())

    updated = set(kubelet.ready.values())
    kubernetes.request("DELETE", PODS)
    await run_until(kubelet, lambda: len(set(kubelet.ready.values()) - updated) == len(ALL), "a total outage ends")
